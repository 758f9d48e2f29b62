//! rendezvip and keepalived, each with and without a virtual MAC address.
//!
//! In: a contender, a segment, its VIPs. Out: running programs with all VIPs on the first node, and
//! their faults. Not here: neighbours and measurements (`main`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::process::Child;
use std::time::Duration;
use std::{fmt, io, thread};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Cluster;
use rendezvip_stage::routers::{self, shell};

use crate::keepalived::{self, TUNED};

/// The nodes, in the order of preference.
pub(crate) const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// The MAC addresses of virtual router 51, for IPv4 and IPv6. rendezvip uses the first for both.
pub(crate) const MACS: [&str; 2] = ["00:00:5e:00:01:33", "00:00:5e:00:02:33"];

/// rendezvip has its defaults. keepalived is tuned, with adverts each 50 ms and real-time priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contender {
    Rendezvip,
    RendezvipWithMac,
    Keepalived,
    KeepalivedWithMac,
}

/// What happens to the owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Drain,
    /// SIGTERM.
    Stop,
    Death,
    /// The provider passes no frames, and the link stays up. keepalived has no script that would
    /// notice.
    DeadUplink,
}

impl fmt::Display for Contender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rendezvip => "rendezvip",
            Self::RendezvipWithMac => "rendezvip, virtualMac",
            Self::Keepalived => "keepalived",
            Self::KeepalivedWithMac => "keepalived, use_vmac",
        })
    }
}

impl Contender {
    pub(crate) const ALL: [Self; 4] =
        [Self::Rendezvip, Self::RendezvipWithMac, Self::Keepalived, Self::KeepalivedWithMac];

    const fn is_ours(self) -> bool {
        matches!(self, Self::Rendezvip | Self::RendezvipWithMac)
    }

    pub(crate) const fn has_virtual_mac(self) -> bool {
        matches!(self, Self::RendezvipWithMac | Self::KeepalivedWithMac)
    }

    pub(crate) fn has(self, fault: Fault) -> bool {
        self.is_ours() || fault != Fault::Drain
    }

    /// Adapts the router recipe's files for radvd and nftables.
    pub(crate) fn adapt(self, text: &str) -> String {
        match self {
            Self::Rendezvip | Self::Keepalived => text.to_owned(),
            Self::RendezvipWithMac => {
                text.replace("AdvSendAdvert on;", "AdvSendAdvert on; AdvSourceLLAddress off;")
            }
            Self::KeepalivedWithMac => text
                .replace("interface eth0", "interface vrrp6")
                .replace("iifname \"eth0\"", "iifname \"vrrp*\""),
        }
    }
}

/// A contender on its segment.
pub(crate) struct Running {
    pub cluster: Cluster,
    contender: Contender,
    vips: BTreeSet<IpAddr>,
    keepalived: BTreeMap<&'static str, Child>,
    provider: Option<Host>,
}

impl Running {
    /// Three nodes with these VIPs.
    pub(crate) fn serving(
        contender: Contender,
        cluster: Cluster,
        vips: &BTreeSet<IpAddr>,
    ) -> io::Result<Self> {
        let addresses: Vec<String> = vips.iter().map(IpAddr::to_string).collect();
        let pool = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  activeActive: true\n  addresses: {addresses:?}\n  \
             together: true\n  prefer: [edge-a, edge-b]\n"
        );
        let instances =
            [(true, 16, ""), (false, 64, "fe80::51/64\n")].map(|(is_v4, prefix, first)| {
                let vips = vips
                    .iter()
                    .filter(|vip| vip.is_ipv4() == is_v4)
                    .map(|vip| format!("{vip}/{prefix}\n"));
                format!("virtual_ipaddress {{\n{first}{}}}\n", vips.collect::<Vec<_>>().concat())
            });
        let running = Self {
            cluster,
            contender,
            vips: vips.clone(),
            keepalived: BTreeMap::new(),
            provider: None,
        };
        running.start(&NODES, pool, &instances)
    }

    /// The pair of routers.
    pub(crate) fn routing(
        contender: Contender,
        cluster: Cluster,
        provider: Host,
    ) -> io::Result<Self> {
        let instances = [
            ("10.99.0.1/16", "203.0.113.2/30", "0.0.0.0/0 via 203.0.113.1"),
            ("fe80::1/64", "2001:db8:1::2/64", "::/0 via 2001:db8:1::1"),
        ]
        .map(|(inside, outside, route)| {
            format!(
                "virtual_ipaddress {{\n{inside}\n}}\nvirtual_ipaddress_excluded {{\n{outside} dev wan0\n}}\n\
                 virtual_routes {{\n{route} dev wan0\n}}\n"
            )
        });
        let vips = BTreeSet::from([[10, 99, 0, 1].into(), [0xfe80, 0, 0, 0, 0, 0, 0, 1].into()]);
        let running = Self {
            cluster,
            contender,
            vips,
            keepalived: BTreeMap::new(),
            provider: Some(provider),
        };
        running.start(&NODES[..2], routers::read("pools/router.yaml")?, &instances)
    }

    fn start(
        mut self,
        owners: &[&'static str],
        mut pool: String,
        instances: &[String; 2],
    ) -> io::Result<Self> {
        if self.contender.is_ours() {
            pool.extend(
                self.contender
                    .has_virtual_mac()
                    .then(|| format!("  virtualMac: \"{}\"\n", MACS[0])),
            );
            let mut files = self.cluster.base_manifests();
            files.push(("pools/all.yaml".to_owned(), pool));
            let files: Vec<(&str, &str)> =
                files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
            self.cluster.repository.push("The VIPs", &files).map_err(io::Error::other)?;
            NODES.iter().try_for_each(|name| self.cluster.start(name)).map_err(io::Error::other)?;
        } else {
            for (name, priority) in owners.iter().zip([200, 150, 100]) {
                let child = self.start_keepalived(name, priority, instances)?;
                self.keepalived.insert(name, child);
            }
        }
        self.wait(|| {
            Ok(self.has_vips(NODES[0])? && !self.has_vips(NODES[1])? && !self.has_vips(NODES[2])?)
        })?;
        Ok(self)
    }

    fn start_keepalived(
        &self,
        name: &str,
        priority: u8,
        instances: &[String; 2],
    ) -> io::Result<Child> {
        let mut text = format!(
            "global_defs {{\n{TUNED}}}\nvrrp_sync_group both {{\ngroup {{\nv4\nv6\n}}\n}}\n"
        );
        for (family, addresses) in [4, 6].into_iter().zip(instances) {
            let mac = if self.contender.has_virtual_mac() {
                format!("use_vmac vrrp{family}\n")
            } else {
                String::new()
            };
            text += &format!(
                "vrrp_instance v{family} {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n\
                 advert_int 0.05\n{mac}{addresses}}}\n"
            );
        }
        let node = self.cluster.segment.node(name);
        if self.contender.has_virtual_mac() {
            // Otherwise the kernel's own requests tell neighbours the host's MAC address for the
            // VIP.
            shell(node.host(), "sysctl -qw net.ipv4.conf.all.arp_announce=2")?;
        }
        keepalived::start(&self.cluster, name, &text)
    }

    /// Whether a node has all VIPs, on any interface.
    pub(crate) fn has_vips(&self, name: &str) -> io::Result<bool> {
        let addresses = shell(self.cluster.segment.node(name).host(), "ip -brief address")?;
        Ok(self.vips.iter().all(|vip| addresses.contains(&format!(" {vip}/"))))
    }

    /// Waits for a condition, for longer than a failback takes.
    pub(crate) fn wait(&self, condition: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        let end = now() + Duration::from_secs(40);
        while !condition()? {
            if now() > end {
                let logs = NODES.map(|name| self.cluster.log_tail(name)).join("\n");
                return Err(io::Error::other(format!(
                    "{}: the VIPs did not arrive\n{logs}",
                    self.contender
                )));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Ends a drain or a stop of rendezvip, and waits until the view has all nodes.
    pub(crate) fn bring_back(&mut self, fault: Fault, name: &str) -> io::Result<()> {
        match fault {
            Fault::Drain => self.cluster.tell(name, &["resume"]).map(drop)?,
            _ => self.cluster.start(name).map_err(io::Error::other)?,
        }
        let members =
            || self.cluster.status(name).ok().and_then(|status| Some(status.view?.members.len()));
        self.wait(|| Ok(members() == Some(NODES.len())))
    }

    pub(crate) fn strike(&mut self, fault: Fault, name: &str) -> io::Result<()> {
        match (fault, self.keepalived.get(name)) {
            (Fault::Drain, _) => self.cluster.tell(name, &["drain"]).map(drop),
            (Fault::Stop, None) => self.cluster.stop_daemon(name).map(drop),
            (Fault::Stop, Some(child)) => {
                Ok(kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM)?)
            }
            (Fault::Death, _) => self.cluster.segment.power_off(name),
            (Fault::DeadUplink, _) => {
                let provider = self.provider.as_ref().ok_or(io::ErrorKind::NotFound)?;
                shell(provider, &format!("ip link set {name} nomaster arp off")).map(drop)
            }
        }
    }
}
