//! Remembers why health checks fail, for the status.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rendezvip_manifest::check::Probe;
use rendezvip_types::name::CheckName;
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;

/// Maximum number of notes. They travel in heartbeats.
const MAX_NOTES: usize = 2;
/// Minimum time between two causes of one failure. Each new cause makes a status commit.
const REFRESH: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Cause {
    text: String,
    at: Instant,
}

/// The causes of the failing checks. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct FailedChecks(Arc<Mutex<BTreeMap<CheckName, Cause>>>);

impl FailedChecks {
    fn causes(&self) -> MutexGuard<'_, BTreeMap<CheckName, Cause>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the error of a check that counts as failing.
    pub(crate) fn insert(&self, now: Instant, name: &CheckName, probe: &Probe, error: &str) {
        let mut causes = self.causes();
        if causes.get(name).is_none_or(|known| now >= known.at + REFRESH) {
            causes.insert(name.clone(), Cause { text: publishable(probe, error), at: now });
        }
    }

    /// Forgets a check that passes or no longer runs.
    pub(crate) fn remove(&self, name: &CheckName) {
        self.causes().remove(name);
    }

    /// The notes for the first checks that have a label.
    pub(crate) fn notes(&self, label: impl Fn(&CheckName) -> Option<String>) -> Vec<Note> {
        let causes = self.causes();
        let notes = causes
            .iter()
            .filter_map(|(name, cause)| Some(Note::check_failed(&label(name)?, &cause.text)));
        notes.take(MAX_NOTES).collect()
    }
}

/// An error without its number, and without a script's output, which may contain a secret.
fn publishable(probe: &Probe, error: &str) -> String {
    if let Probe::Exec(words) = probe
        && let Some(program) = words.first()
        && let Some(end) = error.strip_prefix(&format!("{program} "))
    {
        let end = end.split_once(':').map_or(end, |(end, _output)| end);
        return format!("{program} {end}");
    }
    error.split_once(" (os error ").map_or(error, |(text, _number)| text).to_owned()
}
