//! Bonds, VRFs and virtual switches whose settings harm VIPs.
//!
//! In: the settings of links, and the timing of the cluster. Out: findings. Not here: other facts
//! about interfaces (`judge`).

use std::time::Duration;

use libc::NETLINK_ROUTE;

use super::judge::{Finding, State};
use super::{Facts, Refusal, Seen};
use crate::host::netlink::tlv::{Channel, attribute, ne32, text};
use rendezvip_manifest::desired::Failover;
use rendezvip_membership::timing::Timing;

// include/uapi/linux/if_link.h and if_bonding.h
const IFLA_BOND_MODE: u16 = 1;
const IFLA_BOND_MIIMON: u16 = 3;
const IFLA_BOND_DOWNDELAY: u16 = 5;
const IFLA_BOND_ARP_INTERVAL: u16 = 7;
const IFLA_BOND_MISSED_MAX: u16 = 30;
const BOND_MODE_TLB: u8 = 5;
const BOND_MODE_ALB: u8 = 6;

/// The length of struct ifinfomsg.
const LINK_HEADER: usize = 16;

/// The settings of a bond. Times are in milliseconds.
#[derive(Debug, Default)]
struct Bond {
    mode: u8,
    miimon: u64,
    downdelay: u64,
    arp_interval: u64,
    arp_missed_max: u64,
}

impl Bond {
    fn parse(data: &[u8]) -> Self {
        let millis = |kind| attribute(data, kind).and_then(ne32).map_or(0, u64::from);
        let byte = |kind| attribute(data, kind).and_then(<[u8]>::first).copied();
        Self {
            mode: byte(IFLA_BOND_MODE).unwrap_or_default(),
            miimon: millis(IFLA_BOND_MIIMON),
            downdelay: millis(IFLA_BOND_DOWNDELAY),
            arp_interval: millis(IFLA_BOND_ARP_INTERVAL),
            // Older kernels have no such option, and always allow two.
            arp_missed_max: byte(IFLA_BOND_MISSED_MAX).map_or(2, u64::from),
        }
    }

    /// A note if the bond may need longer to leave a dead cable than the node's lease allows.
    fn judge_timers(&self, name: &str, failover: Failover) -> Option<Finding> {
        let (millis, settings) = if self.arp_interval > 0 {
            // The monitor allows half an interval more than it may miss, and looks once in each
            // interval.
            (
                self.arp_interval * (self.arp_missed_max + 2),
                format!("arp_interval {}", self.arp_interval),
            )
        } else {
            (
                self.miimon + self.downdelay,
                format!("miimon {}, downdelay {}", self.miimon, self.downdelay),
            )
        };
        let timing = Timing::new(failover);
        let tolerated =
            if failover.adapts { timing.with_multicast().slack() } else { timing.slack() };
        if Duration::from_millis(millis) < tolerated {
            return None;
        }
        let message = format!(
            "the bond needs up to {millis} ms to leave a dead cable ({settings}): if heartbeats use it, VIPs can move and return"
        );
        // The default profile tolerates a gap of 60 % of the heartbeat.
        let heartbeat = 2 * millis;
        let help = format!(
            "to keep them in place, shorten the bond's timers, or set `failover: {{heartbeat: {heartbeat}ms}}` in the Cluster"
        );
        Some(note(name, message, help))
    }

    /// A note if the bond sends from the MAC addresses of all its cards.
    fn judge_mode(&self, name: &str) -> Option<Finding> {
        let mode = match self.mode {
            BOND_MODE_TLB => "balance-tlb",
            BOND_MODE_ALB => "balance-alb",
            _ => return None,
        };
        let message = format!(
            "{mode} sends from several MAC addresses: open connections can be reset when their VIP moves"
        );
        Some(note(
            name,
            message,
            "use the mode active-backup or 802.3ad for a bond with VIPs".to_owned(),
        ))
    }
}

fn note(interface: &str, message: String, help: String) -> Finding {
    Finding {
        check: interface.to_owned(),
        state: State::Note,
        code: None,
        message,
        help: Some(help),
    }
}

fn in_vrf(interface: &str) -> Finding {
    let message =
        "it is in a VRF: `attach: loopback` and `spread` do not work there, and moves can end open connections"
            .to_owned();
    let help = "take the interface out of the VRF, or give it and the daemon a network namespace"
        .to_owned();
    Finding::refused(interface, Refusal { code: "RV0333".to_owned(), message, help: Some(help) })
}

fn on_open_vswitch(interface: &str) -> Finding {
    let message = "Open vSwitch caches the port of a MAC address: by default, a VIP with \
                   `virtualMac` can lose half a second more when it moves";
    let help = "if you use `virtualMac`, run \
                `ovs-vsctl set Open_vSwitch . other_config:max-revalidator=100` once";
    note(interface, message.to_owned(), help.to_owned())
}

fn carries_vips(facts: &Facts, name: &str) -> bool {
    let Seen::So(interfaces) = &facts.interfaces else { return false };
    interfaces
        .iter()
        .any(|interface| interface.name == name && interface.allowed && interface.wanted)
}

/// Judges the bonds of this host, and interfaces in a VRF or of Open vSwitch. `failover` is `None`
/// while the node has not loaded the manifests.
pub fn findings(facts: &Facts, failover: Option<Failover>) -> Vec<Finding> {
    let mut findings = Vec::new();
    // The check of the interfaces reports a host whose links cannot be read.
    let Ok(mut channel) = Channel::open(NETLINK_ROUTE) else { return findings };
    let _ = channel.list(libc::RTM_GETLINK, &[0; LINK_HEADER], |body| {
        let attributes = body.get(LINK_HEADER..).unwrap_or_default();
        let Some(name) = attribute(attributes, libc::IFLA_IFNAME).and_then(text) else { return };
        let Some(info) = attribute(attributes, libc::IFLA_LINKINFO) else { return };
        let kind = attribute(info, libc::IFLA_INFO_KIND).and_then(text);
        if kind == Some("openvswitch") && carries_vips(facts, name) {
            findings.push(on_open_vswitch(name));
        }
        if kind == Some("bond") {
            let bond = Bond::parse(attribute(info, libc::IFLA_INFO_DATA).unwrap_or_default());
            findings.extend(bond.judge_timers(name, failover.unwrap_or_default()));
            findings.extend(bond.judge_mode(name));
        }
        if attribute(info, libc::IFLA_INFO_SLAVE_KIND).and_then(text) == Some("vrf")
            && carries_vips(facts, name)
        {
            let finding = in_vrf(name);
            // Without manifests, the interface may as well be one for management.
            findings.push(if failover.is_some() {
                finding
            } else {
                Finding { state: State::Note, code: None, ..finding }
            });
        }
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_manifest::desired::Profile;

    #[test]
    fn advised_heartbeat_ends_the_note() {
        let delayed = Bond { miimon: 100, downdelay: 200, ..Bond::default() };
        let by_arp = Bond { arp_interval: 250, arp_missed_max: 2, ..Bond::default() };
        for (bond, heartbeat) in [(delayed, 600), (by_arp, 2_000)] {
            let help = bond.judge_timers("bond0", Failover::default()).unwrap().help.unwrap();
            assert!(help.contains(&format!("heartbeat: {heartbeat}ms")), "{help}");
            let advised = Failover::declared(Duration::from_millis(heartbeat), Profile::Default);
            assert_eq!(bond.judge_timers("bond0", advised), None);
        }
    }
}
