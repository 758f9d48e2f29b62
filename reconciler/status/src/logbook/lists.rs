//! Tells the changes of the lists beside the status: Services, the roster and undeclared hosts.

use std::collections::BTreeSet;

use super::change::Change;
use super::entry::{Entry, Gravity, MAX_NAMED, is_or_are};
use crate::snapshot::Snapshot;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

pub(super) fn entries(change: &Change<'_>) -> Vec<Entry> {
    let Change { before, after, .. } = change;
    let mut sentences = Vec::new();
    if before.known_services() != after.known_services() {
        sentences.push("Services changed".to_owned());
    }
    if before.roster != after.roster {
        sentences.push("The roster changed".to_owned());
    }
    let new = Vec::from_iter(&undeclared(after) - &undeclared(before));
    if !new.is_empty() {
        let verb = is_or_are(new.len());
        sentences.push(format!("{} {verb} running but not declared", some(new, MAX_NAMED)));
    }
    sentences.into_iter().map(|text| Entry::new(Gravity::Remark, text)).collect()
}

fn undeclared(report: &Snapshot) -> BTreeSet<&NodeName> {
    report.undeclared.iter().map(|host| &host.node).collect()
}
