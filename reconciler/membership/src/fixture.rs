//! Helpers for unit tests.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

pub(crate) fn names(text: &str) -> BTreeSet<NodeName> {
    text.split(' ').map(name).collect()
}
