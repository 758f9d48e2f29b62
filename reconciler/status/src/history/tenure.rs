//! Tells from the history who had a VIP at a past time, since when, and why.
//!
//! The history has only changes. So the owner at a time is that of the last move before it, if the
//! next event, or else the present status, confirms that the VIP stayed there.

use serde::{Deserialize, Serialize};

use super::incident::{Incident, Line, incidents};
use super::journal::Journal;
use super::record::{Kind, Record};
use super::timeline::words;
use crate::{AddressBook, Snapshot, WallTime};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The moves that an order causes follow it within this time.
const ORDER_EFFECT_MS: u64 = 120_000;

/// The state of a VIP at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// A node had the VIP.
    Served,
    /// No node had it.
    Unserved,
    /// The history does not tell.
    Unknown,
}

/// The time around `at` in which a VIP had one state. Its JSON is the output of
/// `rendezvip why VIP --at TIME --format json`, so the field names are an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The VIP.
    pub vip: Vip,
    /// The time in question.
    pub at: WallTime,
    /// The state at that time.
    pub state: State,
    /// The owner, if the VIP was served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<NodeName>,
    /// The owner before that state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeName>,
    /// The VIP's pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
    /// The start of the state. `None` if it is older than the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<WallTime>,
    /// The end of the state. `None` if the history has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// Why the state began, or why it is unknown.
    pub cause: String,
    /// The author of the commit, or the operator who gave the order.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The time of the oldest record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_since: Option<WallTime>,
}

/// A record that gives the VIP an owner, or leaves it without one.
#[derive(Clone, Copy)]
struct Change<'a, 'j> {
    record: &'j Record,
    incident: Option<&'a Incident<'j>>,
}

/// The history, prepared for questions about past owners.
pub struct Tenures<'j> {
    journal: &'j Journal,
    incidents: Vec<Incident<'j>>,
    present: &'j Snapshot,
}

impl<'j> Tenures<'j> {
    /// `present` is the status at the end of the history.
    pub fn new(journal: &'j Journal, present: &'j Snapshot) -> Self {
        Self { journal, incidents: incidents(journal), present }
    }

    /// The state of a VIP at a time.
    pub fn at(&self, vip: Vip, at: WallTime) -> Tenure {
        let recorded_since = self.journal.newest().next_back().map(|record| record.at);
        let unknown = Tenure {
            vip,
            at,
            state: State::Unknown,
            owner: None,
            from: None,
            pool: None,
            since: None,
            until: None,
            cause: String::new(),
            user: String::new(),
            recorded_since,
        };
        let Some(oldest) = recorded_since else {
            return Tenure { cause: "the history is empty".to_owned(), ..unknown };
        };
        if at < oldest {
            return Tenure {
                cause: format!("the history reaches back only to {oldest}"),
                ..unknown
            };
        }
        let is_change = |record: &&Record| {
            matches!(record.kind, Kind::Moved | Kind::Unserved | Kind::Undeclared)
                && record.vips.contains(vip)
        };
        let changes: Vec<&Record> = self.journal.newest().filter(is_change).collect();
        let (later, earlier) = changes.split_at(changes.partition_point(|it| it.at > at));
        let next = later.last().copied();
        let row = self.present.vips.iter().find(|row| row.vip == vip);
        let last = earlier.first().map(|record| self.change(record));
        let pool = [last.map(|it| it.record), next].into_iter().flatten().next();
        let pool = pool.and_then(|it| it.pool.clone()).or_else(|| row.map(|it| it.pool.clone()));
        let unknown = Tenure { pool, ..unknown };
        // The owner that the later evidence names.
        let confirmed = next.map_or(row.and_then(|it| it.actual.as_ref()), |it| it.from.as_ref());

        let Some(last) = last else {
            let Some(owner) = confirmed else {
                let cause = "the history has no owner of it before that time".to_owned();
                return Tenure { cause, until: next.map(|it| it.at), ..unknown };
            };
            let cause = format!("the move is older than the history, which begins at {oldest}");
            return self.with_owner(Tenure { cause, ..unknown }, owner, next, true);
        };
        let (cause, user) = self.cause(last);
        let from = last.record.from.clone();
        let began = Tenure { since: Some(last.record.at), from, cause, user, ..unknown };
        match (&last.record.kind, &last.record.node) {
            (Kind::Moved, Some(owner)) => {
                self.with_owner(began, owner, next, confirmed == Some(owner))
            }
            _ if confirmed.is_some() && next.is_none() => {
                let cause = "it has an owner again, and the history lacks that move".to_owned();
                Tenure { state: State::Unknown, cause, user: String::new(), ..began }
            }
            _ => Tenure { state: State::Unserved, until: next.map(|it| it.at), ..began },
        }
    }

    /// Completes a tenure that began with this owner, which may have lost the VIP before the time.
    fn with_owner(
        &self,
        tenure: Tenure,
        owner: &NodeName,
        next: Option<&'j Record>,
        is_confirmed: bool,
    ) -> Tenure {
        let next_at = next.map(|it| it.at);
        let loss = match next.map(|it| (it, it.unanswered_ms)) {
            None if is_confirmed => None,
            Some((next, Some(_))) if is_confirmed && next.lingered => None,
            // The new owner has measured the outage.
            Some((next, Some(millis))) if is_confirmed => {
                let began =
                    WallTime::from_millis(next.at.as_millis().saturating_sub(millis.into()));
                Some((began.max(tenure.since.unwrap_or_default()), self.cause(self.change(next))))
            }
            _ => self.end_of(owner, tenure.since, next_at),
        };
        match loss {
            Some((at, (cause, user))) if at <= tenure.at => Tenure {
                state: State::Unserved,
                from: Some(owner.clone()),
                since: Some(at),
                until: next.filter(|it| it.kind == Kind::Moved).map(|it| it.at),
                cause,
                user,
                ..tenure
            },
            None if !is_confirmed => Tenure {
                cause: format!("{owner} took it, and the history does not say when that ended"),
                user: String::new(),
                ..tenure
            },
            loss => Tenure {
                state: State::Served,
                owner: Some(owner.clone()),
                until: loss.map(|(at, _)| at).or(next_at),
                ..tenure
            },
        }
    }

    fn lines(&self) -> impl Iterator<Item = &Line<'j>> {
        self.incidents.iter().flat_map(|incident| &incident.lines)
    }

    fn change(&self, record: &'j Record) -> Change<'_, 'j> {
        let has_record = |line: &Line<'_>| line.lists().any(|it| std::ptr::eq(it, &record.vips));
        Change {
            record,
            incident: self.incidents.iter().find(|it| it.lines.iter().any(has_record)),
        }
    }

    /// The first time in a span at which a node dropped out, with the event in words.
    fn end_of(
        &self,
        node: &NodeName,
        since: Option<WallTime>,
        until: Option<WallTime>,
    ) -> Option<(WallTime, (String, String))> {
        let ends = self.lines().filter(|Line { record, .. }| {
            matches!(record.kind, Kind::Died | Kind::Left | Kind::Lapsed)
                && record.node.as_ref() == Some(node)
                && Some(record.at) >= since
                && until.is_none_or(|until| record.at <= until)
        });
        ends.min_by_key(|line| line.record.at).map(|line| (line.record.at, told(line)))
    }

    /// The cause of a change in words, and the person behind it.
    fn cause(&self, Change { record, incident }: Change<'_, 'j>) -> (String, String) {
        let root = incident.filter(|it| it.root().is_some()).and_then(|it| it.lines.first());
        if let Some(root) = root.filter(|root| root.record.kind != Kind::Activated) {
            return told(root);
        }
        let own = match (&record.kind, root) {
            (Kind::Moved | Kind::Unserved, None) => (record.reason.clone(), record.user.clone()),
            (Kind::Undeclared, None) => (format!("{} removed it", record.reason), String::new()),
            (Kind::Undeclared, Some(root)) => {
                let (commit, user) = told(root);
                (format!("it is no longer declared, since {commit}"), user)
            }
            (_, root) => root.map(told).unwrap_or_default(),
        };
        match self.order_before(record).map(told) {
            Some((order, user)) => (format!("{}, after an order: {order}", own.0), user),
            None => own,
        }
    }

    /// The order of an operator that has led to this move.
    fn order_before(&self, moved: &Record) -> Option<&Line<'j>> {
        let orders = self.lines().filter(|Line { record, .. }| {
            let age = moved.at.as_millis().checked_sub(record.at.as_millis());
            let is_related = match record.kind {
                Kind::Resumed => record.node == moved.node && moved.revision.is_empty(),
                Kind::Held | Kind::Passed => {
                    record.node.is_some()
                        && !record.revision.is_empty()
                        && record.revision == moved.revision
                }
                Kind::Formed => true,
                _ => false,
            };
            is_related && age.is_some_and(|age| age <= ORDER_EFFECT_MS)
        });
        orders.max_by_key(|line| line.record.at)
    }
}

/// An event in words, and its user.
fn told(line: &Line<'_>) -> (String, String) {
    let says_why = true;
    (words(line, says_why, &AddressBook::default()), line.record.user.clone())
}
