//! Remembers which hooks have failed, for the status.

use std::collections::{BTreeMap, BTreeSet};

use super::hooks::{Hook, HookRun};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// For each hook, the VIPs whose last run failed. A script ignores the VIPs of other services, so
/// its success for those proves nothing.
#[derive(Debug, Default)]
pub(crate) struct FailedHooks(BTreeMap<Hook, BTreeSet<Vip>>);

impl FailedHooks {
    /// Takes the result of a run.
    pub(crate) fn update(&mut self, run: &HookRun) {
        let failed = self.0.entry(run.hook.clone()).or_default();
        for vip in &run.vips {
            if run.succeeded {
                failed.remove(vip);
            } else {
                failed.insert(*vip);
            }
        }
    }

    /// The note for the first failed hook, if there is one.
    pub(crate) fn note(&self) -> Option<Note> {
        let (hook, vips) = self.0.iter().find(|(_, vips)| !vips.is_empty())?;
        let message = format!("{hook} failed for {}; the node's log has the cause", some(vips, 1));
        Some(Note::new(Reason::HookFailed, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(event: &'static str, vip: &str, succeeded: bool) -> HookRun {
        let hook = Hook { event, program: "/etc/promote".into() };
        HookRun { hook, vips: vec![vip.parse().unwrap()], succeeded }
    }

    #[test]
    fn only_the_same_call_clears_a_failure() {
        let mut hooks = FailedHooks::default();
        hooks.update(&run("acquired", "10.99.0.100", false));
        hooks.update(&run("acquired", "10.99.0.101", true));
        hooks.update(&run("released", "10.99.0.100", true));
        assert!(hooks.note().unwrap().message.contains("/etc/promote failed for 10.99.0.100;"));
        hooks.update(&run("acquired", "10.99.0.100", true));
        assert_eq!(hooks.note(), None);
    }
}
