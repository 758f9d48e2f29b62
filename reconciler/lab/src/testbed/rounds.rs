//! Plays one event on a testbed: the start, or the failure or return of a host. The round ends when
//! the VIPs are where the caller expects them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::layout::Layout;
use super::{Hosts, Observations};
use crate::LabError;
use crate::bystander::WATCH;
use crate::owners::Owners;
use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot};

/// The time between two looks at the owners.
const GLANCE: Duration = Duration::from_millis(100);

/// The time between two attempts to end the wait for a failback.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// The event of a round.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event<'a> {
    /// All hosts boot.
    Start,
    /// This host loses power.
    Failure(&'a str),
    /// This host boots again.
    Return(&'a str),
}

impl<'a> Event<'a> {
    /// The host that is off after the event.
    pub(crate) const fn dead(self) -> Option<&'a str> {
        match self {
            Self::Failure(host) => Some(host),
            Self::Start | Self::Return(_) => None,
        }
    }
}

/// The result of a round.
pub(crate) struct Outcome {
    /// The host that serves each VIP.
    pub owners: Owners,
    /// Whether the owners were as expected within the limit. Unless a host is off, all nodes must
    /// also have joined.
    pub has_settled: bool,
    pub observations: Observations,
}

/// Plays an event on the hosts with these `names`.
pub(crate) fn play(
    hosts: &mut dyn Hosts,
    names: &[String],
    event: Event<'_>,
    limit: Duration,
    is_expected: &dyn Fn(&Owners) -> bool,
) -> Result<Outcome, LabError> {
    let booted: Vec<&str> = match event {
        Event::Start => names.iter().map(String::as_str).collect(),
        Event::Return(host) => vec![host],
        Event::Failure(host) => {
            hosts.power_off(host)?;
            Vec::new()
        }
    };
    for host in &booted {
        hosts.boot(host)?;
    }
    let start = hosts.now();
    let mut resumed = start;
    let (owners, has_settled) = loop {
        hosts.wait(GLANCE)?;
        let owners = hosts.served();
        let has_joined = |host: &&str| {
            hosts.status(host).is_some_and(|status| is_whole(&status, hosts.layout()))
        };
        let has_settled = is_expected(&owners) && booted.iter().all(has_joined);
        if has_settled || hosts.now().since(start) > limit {
            break (owners, has_settled);
        }
        if hosts.now().since(resumed) > RESUME_INTERVAL {
            // After a stall of the machine, any host may await its failback.
            for host in names.iter().filter(|host| event.dead() != Some(host)) {
                hosts.resume(host);
            }
            resumed = hosts.now();
        }
    };
    hosts.wait(WATCH)?;
    Ok(Outcome { owners, has_settled, observations: hosts.take_observations() })
}

/// Whether all nodes are members, and could take over.
fn is_whole(status: &Snapshot, layout: &Layout) -> bool {
    let has_quorum = status.view.as_ref().is_some_and(|view| view.established);
    has_quorum && status.members.iter().all(|member| is_ready(member, layout))
}

fn is_ready(member: &MemberStatus, layout: &Layout) -> bool {
    let Some(host) = layout.host(member.node.as_str()) else { return false };
    // A node also fails the checks of pools that do not select it, because it does not have them.
    let fails = member.failing_checks.iter().any(|it| host.check_names.contains(it.as_str()));
    member.state == MemberState::Alive && !member.joining && !fails
}

/// The notes of the running nodes about VIPs, which say why one is not served.
pub(crate) fn notes(hosts: &dyn Hosts, names: &[String]) -> BTreeMap<IpAddr, String> {
    let mut notes = BTreeMap::new();
    for status in names.iter().filter_map(|host| hosts.status(host)) {
        for row in status.vips.iter() {
            if let Some(note) = &row.note {
                notes.insert(row.vip.address(), note.message.clone());
            }
        }
    }
    notes
}
