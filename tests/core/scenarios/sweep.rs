//! Chooses the cases of a sweep, which repeats one story with several seeds, instants or layouts.

/// The first case, or all of them if `RENDEZVIP_SCENARIOS` is set. Each case must
/// start its own cluster.
pub(crate) fn sample<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let wants_all = std::env::var_os("RENDEZVIP_SCENARIOS").is_some();
    cases.into_iter().take(if wants_all { usize::MAX } else { 1 })
}
