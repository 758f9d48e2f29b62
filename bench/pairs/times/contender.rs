//! The columns of the table, and their configurations.

use std::net::{IpAddr, Ipv4Addr};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::keepalived::TUNED;
use crate::site::GATEWAY;

pub(super) const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 99, 4, 1));

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(super) enum Contender {
    /// `partition: available`
    Available,
    /// strict, `tieBreaker: git`
    Strict,
    /// keepalived, default timers
    Keepalived,
    /// keepalived, 50 ms adverts
    Tuned,
    /// `available`, `profile: fast`
    Fast,
    /// `singleInstance`, `tieBreaker: git`
    SingleInstance,
    /// strict, each push takes 1 s
    SlowGit,
}

/// A setting that an event needs, in the terms of either program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Defaults,
    /// The VIP does not return to a host that comes back.
    NoFailback,
    /// Each host checks the gateway every second. The VIP stays if both checks fail.
    GatewayCheck,
    /// Heartbeats use a second card. VRRP's adverts stay on the card of the VIP.
    HeartbeatNetwork,
}

impl Contender {
    pub(super) const fn is_keepalived(self) -> bool {
        matches!(self, Self::Keepalived | Self::Tuned)
    }

    pub(super) const fn has_tie_breaker(self) -> bool {
        matches!(self, Self::Strict | Self::SingleInstance | Self::SlowGit)
    }

    pub(super) fn pool(self, preferred: &str, setting: Setting) -> String {
        let kind = match self {
            Self::SingleInstance => "singleInstance: true",
            Self::Strict | Self::SlowGit => "partition: strict, activeActive: true",
            _ => "partition: available, activeActive: true",
        };
        let more = match setting {
            Setting::Defaults | Setting::HeartbeatNetwork => "",
            Setting::NoFailback => ", failback: manual",
            Setting::GatewayCheck => ", health: [{nextHop: default}], ifAllFail: takeOver",
        };
        format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
             spec: {{addresses: [{VIP}], prefer: [{preferred}], {kind}{more}}}\n"
        )
    }

    pub(super) fn keepalived_conf(self, is_preferred: bool, setting: Setting) -> String {
        // High priorities shorten VRRP's skew time.
        let priority = if is_preferred { 250 } else { 200 };
        let mut global = "script_user root\n".to_owned();
        let mut script = String::new();
        let mut instance = format!("interface eth0\nvirtual_router_id 51\npriority {priority}\n");
        if self == Self::Tuned {
            global += TUNED;
            instance += "advert_int 0.05\n";
        }
        match setting {
            Setting::Defaults | Setting::HeartbeatNetwork => {}
            Setting::NoFailback => instance += "nopreempt\n",
            Setting::GatewayCheck => {
                // `fall` and `rise` are the defaults of a check in a pool.
                script = format!(
                    "vrrp_script gateway {{\nscript \"/usr/bin/ping -c 1 -W 0.5 {GATEWAY}\"\n\
                     interval 1\nfall 2\nrise 3\nweight -60\n}}\n"
                );
                instance += "track_script {\ngateway\n}\n";
            }
        }
        format!(
            "global_defs {{\n{global}}}\n{script}\
             vrrp_instance web {{\n{instance}virtual_ipaddress {{\n{VIP}/16\n}}\n}}\n"
        )
    }
}
