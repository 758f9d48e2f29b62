//! Converts VRRP's election of a master into `prefer`, `failback` and `failover.patience`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::host::instance::{DEFAULT_PRIORITY, Instance, State};
use super::identity::{Book, Named};
use super::routers::Member;
use crate::draft::{Draft, FailbackDraft, Fate};
use rendezvip_manifest::kinds::cluster::LONGEST_PATIENCE;
use rendezvip_types::name::NodeName;

/// `failback.after` of a pool that does not set it.
const DEFAULT_FAILBACK: Duration = Duration::from_secs(10);

/// A host with this priority becomes the master without listening for another one.
const ADDRESS_OWNER: u8 = 255;

/// When the preferred node takes the VIPs back. `nopreempt` and `preempt_delay` bind the host in
/// whose file they are.
pub(crate) fn failback(
    name: &str,
    members: &[Member<'_>],
    hosts: &[Named],
    order: &Order,
    draft: &mut Draft,
) -> Option<FailbackDraft> {
    if order.is_tied {
        return Some(FailbackDraft::Manual);
    }
    let prefer = &order.prefer[..];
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
                "{name}: with `nopreempt`, the host that took the VIPs last keeps them, so \
                 today's owner may not be {first}; `ip address` on the hosts shows it"
            );
            let (_, instance) = members[0];
            draft.note(Fate::Differs, instance.place.at(), message);
        }
        return Some(FailbackDraft::Manual);
    }
    // After its `preempt_delay`, a host waits for as long as it does for a silent master.
    let waits = decisive.iter().map(|it| it.preempt_delay.unwrap_or_default() + it.takeover_time());
    let wait = waits.max().unwrap_or_default();
    if wait > DEFAULT_FAILBACK || decisive.iter().any(|it| it.preempt_delay.is_some()) {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        return Some(FailbackDraft::After(Duration::from_secs(seconds)));
    }
    let message = format!(
        "{name}: keepalived returns VIPs to the master after three adverts, rendezvip after 10 s; \
         `failback` changes it"
    );
    let (_, instance) = members[0];
    draft.note(Fate::Differs, instance.place.at(), message);
    None
}

/// The longest time for which a host waits for a silent master, as far as `failover.patience` can
/// express it. Each host may be the last backup.
pub(crate) fn takeover_time(name: &str, members: &[Member<'_>], draft: &mut Draft) -> Duration {
    let times = members.iter().map(|(_, instance)| instance.takeover_time());
    let time = times.max().unwrap_or_default();
    if time > LONGEST_PATIENCE {
        let task = format!(
            "keepalived waits {} s for a silent master, and `failover.patience` is at most {} s. \
             Make sure that no host pauses for longer, or expect a failover then.",
            time.as_secs(),
            LONGEST_PATIENCE.as_secs()
        );
        let (_, instance) = members[0];
        draft.require(instance.place.at(), format!("Review the failover time of {name}"), &task);
        return LONGEST_PATIENCE;
    }
    let tenths = (time.as_millis() as u64 + 50) / 100;
    Duration::from_millis(tenths.max(1) * 100)
}

/// The nodes of a pool in the order of VRRP's election.
pub(crate) struct Order {
    /// The nodes, the master first.
    pub prefer: Vec<NodeName>,
    /// Whether the files prove that the first node wins the election.
    pub is_master_certain: bool,
    /// Whether another host has the priority of the first, so that neither replaces the other.
    pub is_tied: bool,
}

/// A guess that ranks hosts with a file against peers without one, whose priority is unknown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Guess {
    Backup,
    PeerWithoutFile,
    Master,
}

/// The criteria of the election, the most important first. The greatest rank wins (RFC 9568,
/// section 6.4.3).
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// `None` if all hosts have a file.
    guess: Option<Guess>,
    priority: u8,
    /// `None` unless the addresses of all hosts are known.
    address: Option<IpAddr>,
    starts_as_master: bool,
}

impl Rank {
    const WITHOUT_FILE: Self = Self {
        guess: Some(Guess::PeerWithoutFile),
        priority: 0,
        address: None,
        starts_as_master: false,
    };

    fn of(instance: &Instance) -> Self {
        let guess = match instance.state {
            Some(State::Master) => Guess::Master,
            None if instance.priority > DEFAULT_PRIORITY => Guess::Master,
            Some(State::Backup) | None => Guess::Backup,
        };
        Self {
            guess: Some(guess),
            priority: instance.best_priority(),
            address: None,
            starts_as_master: instance.state == Some(State::Master),
        }
    }

    fn has_file(&self) -> bool {
        self.guess != Some(Guess::PeerWithoutFile)
    }

    /// A backup accepts a master with its own priority, whatever its `state` and its address (RFC
    /// 9568, section 6.4.2). The higher address only wins when two masters meet.
    fn ties_with(&self, other: &Self) -> bool {
        self.has_file() && other.has_file() && self.priority == other.priority
    }
}

/// Orders the hosts of these instances, and the peers that the instances name.
pub(crate) fn order(
    members: &[Member<'_>],
    hosts: &[Named],
    book: &Book,
    draft: &mut Draft,
) -> Order {
    let mut ranked = Vec::from_iter(ranks(members, hosts, book, draft));
    ranked.sort_by(|(_, one), (_, other)| other.cmp(one));
    let mut is_master_certain = ranked.first().is_some_and(|(_, rank)| rank.has_file());
    let mut is_tied = false;
    if let [(first, best), others @ ..] = &ranked[..]
        && let Some((second, _)) = others.iter().find(|(_, other)| best.ties_with(other))
    {
        is_master_certain = false;
        is_tied = best.priority != ADDRESS_OWNER;
        let effect = if is_tied {
            "As with keepalived, a host that returns leaves the VIPs where they are, so the pool \
             has `failback: manual`"
        } else {
            "With 255, each claims the VIPs at its start; here `prefer` decides"
        };
        let (_, Instance { name, place, .. }) = members[0];
        let message = format!(
            "{name}: {first} and {second} have the same priority, so today's owner may be \
             {second}. {effect}"
        );
        draft.note(Fate::Differs, place.at(), message);
    }
    let prefer = ranked.into_iter().map(|(node, _)| node).collect();
    Order { prefer, is_master_certain, is_tied }
}

fn ranks(
    members: &[Member<'_>],
    hosts: &[Named],
    book: &Book,
    draft: &mut Draft,
) -> BTreeMap<NodeName, Rank> {
    let mut ranks = BTreeMap::new();
    for (host, instance) in members {
        ranks.entry(hosts[*host].name.clone()).or_insert(Rank::of(instance));
    }
    for (_, instance) in members {
        for node in instance.peers.iter().filter_map(|peer| book.get(peer)) {
            if !ranks.contains_key(node) {
                ranks.insert(node.clone(), Rank::WITHOUT_FILE);
                let message = format!(
                    "priority of {node}: unknown, as are its hooks; add its keepalived.conf"
                );
                draft.note(Fate::Lost, instance.place.at(), message);
            }
        }
    }

    let has_all_files = ranks.values().all(Rank::has_file);
    let has_all_addresses = ranks.keys().all(|node| known_address(node, draft).is_some());
    for (node, rank) in &mut ranks {
        if has_all_files {
            rank.guess = None;
        }
        if has_all_addresses {
            rank.address = known_address(node, draft);
        }
    }
    ranks
}

fn known_address(node: &NodeName, draft: &Draft) -> Option<IpAddr> {
    let node = draft.nodes.get(node)?;
    if node.stand_in { None } else { Some(node.address) }
}
