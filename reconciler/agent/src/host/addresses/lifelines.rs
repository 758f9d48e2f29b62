//! Lifelines are the addresses of other hosts that this node needs to fetch the next commit. No
//! commit may take them away, so they cannot be VIPs here, and the host reaches them from its own
//! address. `source::git::way` finds them.
//!
//! A cluster may serve its own name server, or the proxy in front of its git server. Such an
//! address is no lifeline: it was a VIP before git used it, or a peer serves it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use rendezvip_engine::host::UplinkRoute;
use rendezvip_placement::senders::Senders;

/// The reason why git needs an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// The server of the source or of the status branch.
    Server,
    /// A proxy or an ssh jump host.
    Proxy,
    /// A name server that answers.
    NameServer,
    /// The next hop to one of the others.
    Router,
}

impl Role {
    const fn description(self) -> &'static str {
        match self {
            Self::Server => "the git server of this node",
            Self::Proxy => "the proxy or jump host through which this node reaches git",
            Self::NameServer => "a name server that this node needs to reach git",
            Self::Router => "a router through which this node reaches git",
        }
    }
}

/// The addresses that git used for a fetch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Way {
    /// Each address with its role.
    pub addresses: BTreeMap<IpAddr, Role>,
    /// False if a lookup failed or took too long.
    pub is_complete: bool,
}

/// The lifelines of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lifelines(BTreeMap<IpAddr, Role>);

impl Lifelines {
    /// The lifelines after a fetch. `was_vip` tells whether a revision before the fetched one
    /// declares an address.
    pub(crate) fn after(&self, way: Way, was_vip: impl Fn(IpAddr) -> bool) -> Self {
        let mut found = way.addresses;
        found.retain(|address, _| self.0.contains_key(address) || !was_vip(*address));
        if !way.is_complete {
            found.extend(&self.0);
        }
        Self(found)
    }

    /// The lifelines without addresses that a node of the cluster serves. A node with an empty disk
    /// takes those for another host's.
    pub(crate) fn without(&self, is_served: impl Fn(IpAddr) -> bool) -> Self {
        let mut remaining = self.0.clone();
        remaining.retain(|address, _| !is_served(*address));
        Self(remaining)
    }

    /// The lifelines without routers that this node can replace by its own uplink.
    pub(crate) fn without_routers(&self, is_replaceable: impl Fn(IpAddr) -> bool) -> Self {
        self.without(|address| {
            self.0.get(&address) == Some(&Role::Router) && is_replaceable(address)
        })
    }

    /// The addresses that cannot be VIPs, each with the reason. An address that `allow.prefixes`
    /// lists by itself is a VIP on purpose.
    ///
    /// `is_probed` tells whether an address stays off this host while another host on the segment
    /// answers for it. That is enough for a name server, which is often a VIP that keepalived is
    /// about to give up.
    pub(crate) fn reserved(
        &self,
        allowed: &[IpNet],
        is_probed: impl Fn(IpAddr) -> bool,
    ) -> Vec<(IpAddr, String)> {
        let mut reserved = Vec::new();
        for (&address, &role) in &self.0 {
            let may_be_vip = allowed.contains(&IpNet::from(address))
                || (role == Role::NameServer && is_probed(address));
            if !may_be_vip {
                reserved.push((address, role.description().to_owned()));
            }
        }
        reserved
    }

    /// The uplink routes that divert no lifeline. The route to an uplink's subnet is left out if
    /// that subnet contains a lifeline other than a router.
    pub(crate) fn safe_routes(&self, routes: &BTreeSet<UplinkRoute>) -> Arc<BTreeSet<UplinkRoute>> {
        let diverts = |route: &UplinkRoute| {
            route.gateway.is_none()
                && self
                    .0
                    .iter()
                    .any(|(address, role)| *role != Role::Router && route.to.contains(address))
        };
        Arc::new(routes.iter().filter(|route| !diverts(route)).cloned().collect())
    }

    /// Keeps git's connections on the host's own address: a firewall may not know the VIP, or no
    /// route may lead back to it. A name server that a pool names by its single address gets the
    /// VIP as the source, as zone transfers need it.
    pub(crate) fn exempt(&self, senders: &Arc<Senders>) -> Arc<Senders> {
        let mut exempted = Arc::clone(senders);
        if senders.networks.is_empty() {
            return exempted;
        }
        for (&address, role) in &self.0 {
            let is_exempt = match role {
                Role::Server | Role::Proxy => true,
                Role::NameServer => !senders.networks.contains_key(&IpNet::from(address)),
                Role::Router => false,
            };
            if is_exempt {
                Arc::make_mut(&mut exempted).nodes.insert(address);
            }
        }
        exempted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 99, 0, last])
    }

    fn way(addresses: &[(u8, Role)], is_complete: bool) -> Way {
        Way {
            addresses: addresses.iter().map(|(last, role)| (address(*last), *role)).collect(),
            is_complete,
        }
    }

    fn reserved(lifelines: &Lifelines, allowed: &[IpNet], is_probed: bool) -> Vec<IpAddr> {
        lifelines.reserved(allowed, |_| is_probed).into_iter().map(|(address, _)| address).collect()
    }

    /// The second commit finds the address declared by the first. A failed lookup proves nothing, a
    /// successful one does.
    #[test]
    fn lifeline_lasts_until_the_server_moves() {
        let first = Lifelines::default().after(way(&[(7, Role::Server)], true), |_| false);
        let is_declared = |it| it == address(7);
        assert_eq!(first.after(way(&[(7, Role::Server)], true), is_declared), first);
        assert_eq!(first.after(way(&[], false), is_declared), first);
        assert_eq!(
            reserved(&first.after(way(&[(8, Role::Server)], true), is_declared), &[], true),
            [address(8)]
        );
    }

    #[test]
    fn own_vips_are_no_lifelines() {
        let both = way(&[(7, Role::Server), (53, Role::NameServer)], true);
        let upgraded = Lifelines::default().after(both.clone(), |it| it == address(53));
        assert_eq!(reserved(&upgraded, &[], false), [address(7)]);
        let reinstalled = Lifelines::default().after(both, |_| false);
        assert_eq!(reinstalled.without(|it| it == address(53)), upgraded);
        assert_eq!(reserved(&reinstalled, &[], false), [address(7), address(53)]);
        assert_eq!(reserved(&reinstalled, &[], true), [address(7)]);
        assert_eq!(
            reserved(&reinstalled, &["10.99.0.0/24".parse().unwrap(), address(7).into()], false),
            [address(53)]
        );
    }

    #[test]
    fn git_leaves_from_the_own_address() {
        let all = way(&[(1, Role::Router), (7, Role::Server), (53, Role::NameServer)], true);
        let lifelines = Lifelines::default().after(all, |_| false);
        let exempt = |to: &[&str]| {
            let networks = to
                .iter()
                .map(|net| (net.parse().unwrap(), "10.99.0.100".parse().unwrap()))
                .collect();
            Vec::from_iter(
                lifelines
                    .exempt(&Arc::new(Senders { networks, ..Senders::default() }))
                    .nodes
                    .clone(),
            )
        };
        assert!(exempt(&[]).is_empty());
        assert_eq!(exempt(&["0.0.0.0/0"]), [address(7), address(53)]);
        assert_eq!(exempt(&["10.99.0.7/32", "10.99.0.53/32"]), [address(7)]);
    }
}
