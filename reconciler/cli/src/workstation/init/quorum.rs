//! Chooses how a new cluster continues without one of its nodes, and explains what that costs.

use super::settings::{Settings, unusable};
use rendezvip_manifest::desired::{Desired, Partition, PoolKind};
use rendezvip_types::failure::Failure;

/// The permission that a node needs for a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    /// The votes of more than half of the nodes.
    Majority,
    /// A push to the git server: `tieBreaker: git`.
    Git,
    /// No permission: `partition: available`.
    NotNeeded,
}

impl Quorum {
    /// Chooses for the nodes and VIPs of `desired`.
    pub(super) fn choose(settings: &Settings, desired: &Desired) -> Result<Self, Failure> {
        if desired.nodes.len() != 2 {
            return Ok(Self::Majority);
        }
        // Without a new pool, each pool has already chosen whether it needs a quorum.
        if settings.vips.is_empty() {
            let has_strict_pool =
                desired.pools.values().any(|it| it.partition == Partition::Strict);
            let has_third_machine =
                settings.remote.as_ref().is_some_and(|remote| remote.is_third_machine(desired));
            return Ok(if has_strict_pool && has_third_machine {
                Self::Git
            } else {
                Self::Majority
            });
        }
        if let Some(PoolKind::ActiveActive | PoolKind::ActiveStandby) = settings.service {
            return Ok(Self::NotNeeded);
        }
        if settings.remote.as_ref().is_some_and(|remote| remote.is_third_machine(desired)) {
            return Ok(Self::Git);
        }
        if settings.service == Some(PoolKind::SingleInstance) {
            return Err(unusable(
                "two nodes need a third machine to keep a service from running twice",
                "add --witness NAME=ADDRESS, or --url of a git server that is no node and no VIP",
            ));
        }
        Ok(Self::NotNeeded)
    }

    /// The paragraphs that tell the user what the choice costs, and how to change it.
    pub(super) fn note(self, settings: &Settings) -> String {
        let mut text = String::new();
        match self {
            Self::Git => {
                text += "\nThe git server decides which host continues, so there is no split brain. A \
                         takeover needs a push.\nIf one host fails while the server is \
                         down, all VIPs stop.\n";
            }
            Self::NotNeeded => {
                text += "\nEither host serves alone, as with VRRP. While they cannot reach each \
                         other, both serve.\n";
            }
            Self::Majority if settings.service.is_none() => {}
            Self::Majority => {
                text += "\nThe VIPs stop unless more than half of the nodes run. A witness counts as \
                         a node.\n";
            }
        }
        if settings.service.is_some() || settings.vips.is_empty() {
            return text;
        }
        let pool = &settings.pool;
        match self {
            Self::Git => {
                text += &format!(
                    "If the service may run twice, add `partition: available` to pools/{pool}.yaml \
                     and remove `tieBreaker`\nfrom cluster.yaml. Otherwise add \
                     `singleInstance: true` to the pool.\n"
                );
            }
            Self::NotNeeded => {
                text += &format!(
                    "If the service must not run twice, add a witness, and replace `partition` in \
                     pools/{pool}.yaml\nwith `singleInstance: true`.\n"
                );
            }
            Self::Majority => {}
        }
        text
    }
}
