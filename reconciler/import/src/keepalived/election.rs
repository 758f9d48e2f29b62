//! The master of a virtual router, and when it takes its VIPs back.
//!
//! In: the instances of a pool on all hosts. Out: `prefer` and `failback`, and notes where no file
//! tells. Not here: the pool itself (`keepalived`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::host::instance::{Instance, State};
use super::identity::{Book, Named};
use super::routers::Member;
use crate::draft::{Draft, FailbackDraft, Fate};
use rendezvip_core::name::NodeName;

/// When the preferred node takes the VIPs back. `nopreempt` and `preempt_delay` bind the host in
/// whose file they are.
pub fn failback(
    name: &str,
    members: &[Member<'_>],
    hosts: &[Named],
    prefer: &[NodeName],
    draft: &mut Draft,
) -> Option<FailbackDraft> {
    let of_master = members.iter().filter(|(at, _)| Some(&hosts[*at].name) == prefer.first());
    let of_master: Vec<&Instance> = of_master.map(|(_, instance)| *instance).collect();
    // If the master's own file is not there, the others are the best source.
    let decisive = if of_master.is_empty() {
        members.iter().map(|(_, instance)| *instance).collect()
    } else {
        of_master
    };
    if decisive.iter().any(|instance| instance.no_preempt) {
        if let [first, _, ..] = prefer {
            let message = format!(
                "{name}: with `nopreempt`, the host that took the VIPs last keeps them, so today's owner may not be {first}; \
                 `ip address` on the hosts shows it"
            );
            draft.note(Fate::Differs, members[0].1.place.at(), message);
        }
        return Some(FailbackDraft::Manual);
    }
    if let Some(delay) = decisive.iter().filter_map(|instance| instance.preempt_delay).max() {
        return Some(FailbackDraft::After(delay));
    }
    let message = format!(
        "{name}: keepalived returns VIPs to the master at once, rendezvip after 10 s; `failback` changes it"
    );
    draft.note(Fate::Differs, members[0].1.place.at(), message);
    None
}

/// The nodes of a router, the master first: by priority, then by address, the higher one first (RFC
/// 9568, 6.4.3).
///
/// Also says whether the first of them is the master for sure.
///
/// Of a peer whose file was not given only the address is known. Its place is behind a host with
/// `state MASTER`, or without a `state` and with more than the default priority of 100, and before
/// all others.
pub fn line(
    members: &[Member<'_>],
    hosts: &[Named],
    book: &Book,
    draft: &mut Draft,
) -> (Vec<NodeName>, bool) {
    /// The criteria of the master election, the most important first.
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    struct Rank {
        class: u8,
        priority: u8,
        /// If it is known.
        address: Option<IpAddr>,
        is_master: bool,
    }
    let mut line: BTreeMap<NodeName, Rank> = BTreeMap::new();
    for (at, instance) in members {
        let class = match instance.state {
            Some(State::Master) => 2,
            None if instance.priority > 100 => 2,
            Some(State::Backup) | None => 0,
        };
        let is_master = instance.state == Some(State::Master);
        let rank = Rank { class, priority: instance.best_priority(), address: None, is_master };
        line.entry(hosts[*at].name.clone()).or_insert(rank);
    }
    let mut unknown = Vec::new();
    for (_, instance) in members {
        for node in instance.peers.iter().filter_map(|peer| book.get(peer)) {
            if !line.contains_key(node) {
                unknown.push((node.clone(), instance.place.clone()));
                line.insert(
                    node.clone(),
                    Rank { class: 1, priority: 0, address: None, is_master: false },
                );
            }
        }
    }
    if unknown.is_empty() {
        line.values_mut().for_each(|rank| rank.class = 0);
    }
    for (node, place) in unknown {
        let message =
            format!("priority of {node}: unknown, as are its hooks; add its keepalived.conf");
        draft.note(Fate::Lost, place.at(), message);
    }
    let address = |node: &NodeName| {
        draft.nodes.get(node).filter(|node| !node.stand_in).map(|node| node.address)
    };
    if line.keys().all(|node| address(node).is_some()) {
        line.iter_mut().for_each(|(node, rank)| rank.address = address(node));
    }
    let mut line: Vec<(NodeName, Rank)> = line.into_iter().collect();
    line.sort_by(|(_, one), (_, other)| other.cmp(one));
    let mut is_sure = line.first().is_some_and(|(_, first)| first.class != 1);
    if let [(first, one), (second, other), ..] = &line[..]
        && one.class != 1
        && (one.class, one.priority) == (other.class, other.priority)
    {
        let why = match one.address {
            None => format!(
                "keepalived prefers the higher address, and no file has both; here {first} comes first, see `prefer`"
            ),
            Some(_) => format!(
                "If both start, keepalived prefers {first}, which has the higher address; otherwise the present master stays, so \
                 today's owner may be {second}"
            ),
        };
        let message =
            format!("{}: {first} and {second} have the same priority. {why}", members[0].1.name);
        draft.note(Fate::Differs, members[0].1.place.at(), message);
        is_sure = false;
    }
    (line.into_iter().map(|(node, _)| node).collect(), is_sure)
}

/// Notes checks whose weight is too small to change the master today. Here they do.
pub fn note_idle_weights(
    members: &[Member<'_>],
    hosts: &[Named],
    prefer: &[NodeName],
    draft: &mut Draft,
) {
    let of = |is_master: bool| {
        members
            .iter()
            .filter(move |(at, _)| (Some(&hosts[*at].name) == prefer.first()) == is_master)
    };
    let Some((at, next)) = of(false).max_by_key(|(_, instance)| instance.best_priority()) else {
        return;
    };
    for (master, instance) in of(true) {
        for check in &instance.weighted {
            let (left, other) = (instance.priority_without(check), next.best_priority());
            if left > other {
                let message = format!(
                    "{}: its failure leaves {} with priority {left}, above the {other} of {}, so keepalived moves nothing; here the VIPs move",
                    check.name, hosts[*master].name, hosts[*at].name
                );
                draft.note(Fate::Differs, check.place.at(), message);
            }
        }
    }
}
