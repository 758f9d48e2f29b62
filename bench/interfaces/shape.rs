//! The sizes of the measured clusters, and their files.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::calls::Subject;

const NODES: [&str; 5] = ["edge-a", "edge-b", "edge-c", "edge-d", "edge-e"];

/// The size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Shape {
    /// 10 VIPs in 2 pools
    Small,
    /// 1,000 VIPs in 100 pools
    Middle,
    /// 10,000 VIPs in 1,000 pools
    Large,
    /// 3,000 single VIPs of both families, each with a name, in 6 pools on five nodes
    Odd,
}

impl Shape {
    /// The costs within one series are compared.
    pub(crate) const fn series(self) -> &'static str {
        if matches!(self, Self::Odd) { "odd" } else { "pools" }
    }

    pub(crate) const fn vips(self) -> usize {
        match self {
            Self::Small => 10,
            Self::Middle => 1_000,
            Self::Large => 10_000,
            Self::Odd => 3_000,
        }
    }

    const fn pool_count(self) -> usize {
        match self {
            Self::Small => 2,
            Self::Middle => 100,
            Self::Large => 1_000,
            Self::Odd => 6,
        }
    }

    pub(crate) fn nodes(self) -> &'static [&'static str] {
        if self == Self::Odd { &NODES } else { &NODES[..3] }
    }

    fn vip(self, number: usize) -> IpAddr {
        let number = u32::try_from(number).expect("a shape has few VIPs");
        let first = Ipv4Addr::new(10, 99, 32, 0).to_bits();
        let first_v6 = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 1, 0).to_bits();
        match self {
            Self::Odd if number % 2 == 1 => {
                Ipv6Addr::from_bits(first_v6 + u128::from(number) * 7_919).into()
            }
            Self::Odd => Ipv4Addr::from_bits(first + number * 3).into(),
            _ => Ipv4Addr::from_bits(first + number).into(),
        }
    }

    /// The name and the VIPs of each pool.
    pub(crate) fn pools(self) -> Vec<(String, Vec<IpAddr>)> {
        let each = self.vips() / self.pool_count();
        let vips = |pool: usize| (0..each).map(|at| self.vip(pool * each + at)).collect();
        (0..self.pool_count()).map(|pool| (format!("pool-{pool}"), vips(pool))).collect()
    }

    /// The path and the text of each pool's manifest. Every second pool is active-active.
    pub(crate) fn manifests(self) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for (number, (name, vips)) in self.pools().into_iter().enumerate() {
            let mut text = pool_head(&name);
            // The last release knows these fields too.
            text += match number % 2 {
                0 => "  together: false\n  handover: {linger: 10h}\n",
                _ => "  together: true\n  handover: {linger: 0s}\n",
            };
            if self == Self::Odd {
                text += "  addresses:\n";
                text.extend(vips.iter().map(|vip| format!("    - \"{vip}\"\n")));
                text += "  names:\n";
                for (at, vip) in vips.iter().enumerate() {
                    let _ = writeln!(text, "    \"{vip}\": host-{at}.{name}.example.com");
                }
            } else {
                let _ = writeln!(text, "  addresses: [{}-{}]", vips[0], vips[vips.len() - 1]);
                let _ = writeln!(text, "  names: {{{}: host-0.{name}.example.com}}", vips[0]);
            }
            files.push((format!("pools/{name}.yaml"), text));
        }
        files
    }

    /// The same pools for `import`, with the names of their files.
    pub(crate) fn predecessors(self) -> [(&'static str, String); 3] {
        let mut keepalived = String::new();
        let mut metallb = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\n\
                           metadata: {name: all, namespace: metallb-system}\n"
            .to_owned();
        let mut netbox = "Address,Status,Role\n".to_owned();
        for (number, (name, vips)) in self.pools().into_iter().enumerate() {
            let vips: Vec<&IpAddr> = vips.iter().filter(|vip| vip.is_ipv4()).collect();
            let lines: String = vips.iter().map(|vip| format!("    {vip}/16\n")).collect();
            // An interface has room for 255 virtual routers.
            let _ = write!(
                keepalived,
                "vrrp_instance {name} {{\n  interface eth{}\n  virtual_router_id {}\n  \
                 priority 100\n  virtual_ipaddress {{\n{lines}  }}\n}}\n",
                number / 250,
                number % 250 + 1
            );
            let _ = write!(
                metallb,
                "---\napiVersion: metallb.io/v1beta1\nkind: IPAddressPool\n\
                 metadata: {{name: {name}, namespace: metallb-system}}\nspec:\n  addresses:\n"
            );
            metallb.extend(vips.iter().map(|vip| format!("    - {vip}/32\n")));
            netbox.extend(vips.iter().map(|vip| format!("{vip}/16,Active,VIP\n")));
        }
        [("keepalived.conf", keepalived), ("metallb.yaml", metallb), ("netbox.csv", netbox)]
    }

    /// The VIP that commands ask about. It is in the last pool, which a search finds last.
    pub(crate) fn subject(self) -> Subject {
        let (pool, vips) = self.pools().pop().expect("a shape has pools");
        Subject { vip: vips[0], name: format!("host-0.{pool}.example.com"), pool }
    }
}

/// A pool's manifest up to its `spec`.
pub(crate) fn pool_head(name: &str) -> String {
    format!("apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n")
}
