//! Holds the second meaning of manifests that depend on the defaults of 0.7.0.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::virtual_mac::Macs;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::PoolName;

/// The defaults with which a build reads a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Defaults {
    /// Those of 0.7.0.
    Former,
    /// Those of this build.
    Current,
}

impl Defaults {
    /// The other defaults.
    #[must_use]
    pub const fn opposite(self) -> Self {
        match self {
            Self::Former => Self::Current,
            Self::Current => Self::Former,
        }
    }
}

/// The values of a pool that depend on the defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meaning {
    /// The pool's `together`.
    pub together: bool,
    /// The pool's `handover.linger`.
    pub linger: Option<Duration>,
    /// The virtual MAC addresses, which depend on `together`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub macs: Macs,
}

/// The readings that the manifests of a desired state have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Readings {
    /// The defaults make no difference.
    #[default]
    One,
    /// 0.7.0 or an earlier release has stored the state. Only its manifests can tell the current reading.
    OnlyFormer,
    /// The desired state is one reading, and this is the other.
    Two(Box<OtherReading>),
}

/// The difference between a desired state and the other reading of its manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherReading {
    pub(super) defaults: Defaults,
    pub(super) digest: Digest,
    pub(super) pools: BTreeMap<PoolName, Meaning>,
}
