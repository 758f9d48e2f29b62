//! Records the changes of this host that move VIPs: drains, checks, interfaces and packet loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::incarnations::incarnation;
use super::moment::{Moment, SHORTEST_ABSENCE, rounded_up};
use crate::report::Report;
use rendezvip_lease::View;
use rendezvip_status::history::{Kind, Record};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName};
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;

/// A fault of this host that keeps it from reaching its peers.
#[derive(Debug, Clone, Copy)]
enum Cut {
    /// The fault has only just begun, and is forgotten if it ends now.
    Since(Instant),
    /// The fault counts until the next quorum, because a switch may block a returned link.
    Lasting,
}

/// The state of this host, as last recorded.
#[derive(Debug)]
pub struct OwnHost {
    me: NodeName,
    /// The incarnation of this node in the last established view. Moves name it as their cause.
    incarnation: String,
    /// Checks that have passed once, and whether each passes now.
    checks: BTreeMap<CheckName, bool>,
    drained: bool,
    /// Interfaces of this node that can carry VIPs, and whether each is up.
    interfaces: BTreeMap<InterfaceName, bool>,
    has_bad_link: bool,
    cut: Option<Cut>,
}

impl OwnHost {
    pub(crate) fn new(me: NodeName) -> Self {
        Self {
            incarnation: incarnation(&me, 0),
            me,
            checks: BTreeMap::new(),
            drained: false,
            interfaces: BTreeMap::new(),
            has_bad_link: false,
            cut: None,
        }
    }

    /// Follows a report with an established view.
    pub(crate) fn follow(&mut self, view: &View) {
        let epoch = view.members().get(&self.me).map_or(0, |member| member.epoch);
        self.incarnation = incarnation(&self.me, epoch);
        self.cut = None;
    }

    pub(crate) fn incarnation(&self) -> &str {
        &self.incarnation
    }

    /// Notes a fault of this host that explains why its peers are silent.
    pub(crate) fn note_cut(&mut self, moment: &Moment<'_>) {
        let has_no_link =
            !self.interfaces.is_empty() && self.interfaces.values().all(|is_up| !is_up);
        let has_fault = has_no_link
            || moment.missing_address(&self.me).is_some()
            || moment.report.note_of(&self.me, &Reason::NoGateway).is_some();
        self.cut = match self.cut {
            Some(Cut::Lasting) => Some(Cut::Lasting),
            _ if !has_fault => None,
            Some(Cut::Since(at)) if moment.now >= at + SHORTEST_ABSENCE => Some(Cut::Lasting),
            cut => cut.or(Some(Cut::Since(moment.now))),
        };
    }

    pub(crate) const fn is_cut_off(&self) -> bool {
        self.cut.is_some()
    }

    /// An operator drained this node, or ended that.
    #[must_use]
    pub fn drained(&mut self, at: WallTime, drained: bool) -> Option<Record> {
        if std::mem::replace(&mut self.drained, drained) == drained {
            return None;
        }
        let kind = if drained { Kind::Drained } else { Kind::Resumed };
        let cause = if drained { self.incarnation.clone() } else { String::new() };
        Some(Record { cause, ..Record::new(at, kind, Some(&self.me)) })
    }

    /// The result of a check of this node, and for how long the service may have failed. That time is
    /// unknown until a check's first success, also if a commit brings an earlier check back. Neither
    /// the wait nor the success is an event.
    pub fn checked(
        &mut self,
        at: WallTime,
        check: &CheckName,
        passes: bool,
        failing_for: Option<Duration>,
    ) -> Option<Record> {
        if !passes && failing_for.is_none() {
            self.checks.remove(check);
            return None;
        }
        let passed = match self.checks.get_mut(check) {
            Some(passed) => std::mem::replace(passed, passes),
            None if passes => return self.checks.insert(check.clone(), true).and(None),
            None => return None,
        };
        if passed == passes {
            return None;
        }
        let kind = if passes { Kind::CheckPassed } else { Kind::CheckFailed };
        let cause = if passes { String::new() } else { self.incarnation.clone() };
        let unanswered_ms = if passes { None } else { failing_for.map(rounded_up) };
        Some(Record {
            cause,
            unanswered_ms,
            ..Record::new(at, kind, Some(&self.me)).because(check.as_str())
        })
    }

    /// Interfaces of this node with a subnet of VIPs that went down or came back.
    pub(crate) fn interfaces(&mut self, moment: &Moment<'_>, last: Option<&Report>) -> Vec<Record> {
        let Moment { report, .. } = *moment;
        let eligibility = |report: &Report| report.nodes.get(&self.me)?.latest_eligibility.clone();
        let (Some(own), Some(generation)) = (eligibility(report), &report.generation) else {
            return Vec::new();
        };
        // There may be thousands of VIPs, and a report each tenth of a second.
        if let Some(last) = last
            && eligibility(last).is_some_and(|last| Arc::ptr_eq(&last, &own))
            && last.generation.as_ref().is_some_and(|last| Arc::ptr_eq(last, generation))
        {
            return Vec::new();
        }
        let carries = |subnets: &BTreeSet<IpNet>| {
            let mut vips = generation.ranking.vips().iter().map(|ranked| ranked.vip.address());
            vips.any(|vip| subnets.iter().any(|subnet| subnet.contains(&vip)))
        };
        for (name, _) in own.interfaces.iter().filter(|(_, subnets)| carries(subnets)) {
            self.interfaces.entry(name.clone()).or_insert(true);
        }
        let mut changed = Vec::new();
        for (name, is_up) in &mut self.interfaces {
            let now = own.interfaces.contains_key(name);
            if std::mem::replace(is_up, now) != now {
                changed.push((name.clone(), now));
            }
        }
        let record = |(name, is_up): (InterfaceName, bool)| {
            let kind = if is_up { Kind::InterfaceUp } else { Kind::InterfaceDown };
            let cause = if is_up { String::new() } else { self.incarnation.clone() };
            Record {
                cause,
                ..Record::new(moment.wall(moment.now), kind, Some(&self.me)).because(name.as_str())
            }
        };
        changed.into_iter().map(record).collect()
    }

    /// This node loses datagrams, or no longer does.
    pub(crate) fn links(&mut self, moment: &Moment<'_>) -> Option<Record> {
        let note = moment.report.note_of(&self.me, &Reason::BadLink);
        if std::mem::replace(&mut self.has_bad_link, note.is_some()) == note.is_some() {
            return None;
        }
        let record = |kind| Record::new(moment.wall(moment.now), kind, Some(&self.me));
        Some(match note {
            Some(note) => {
                Record { cause: self.incarnation.clone(), ..record(Kind::LinkBad).because(&note) }
            }
            None => record(Kind::LinkSound),
        })
    }
}
