//! The texts of table cells that several commands print.

use rendezvip_manifest::about::About;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::snapshot::VipStatus;
use rendezvip_types::name::{HostName, NodeName};

/// The NOTE column: the VIP's note, or where it is moving.
pub(crate) fn note(vip: &VipStatus) -> String {
    if let Some(note) = &vip.note {
        return printable(&note.message).into_owned();
    }
    match (&vip.desired, &vip.actual) {
        (Some(desired), actual) if actual.as_ref() != Some(desired) => {
            format!("moving to {desired}")
        }
        (None, None) => "no eligible node".to_owned(),
        _ => String::new(),
    }
}

/// The names of a VIP.
pub(crate) fn joined(names: &[HostName]) -> String {
    names.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ")
}

/// A pool's description and annotations in one line.
pub(crate) fn described(about: &About) -> String {
    about.in_words(|text| printable(text).into_owned())
}

/// A node's name, or a dash.
pub(crate) fn name(node: Option<&NodeName>) -> &str {
    node.map_or("-", NodeName::as_str)
}
