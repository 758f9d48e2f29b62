//! Judges the log of the status branch by the outages and deaths that clients saw.
//!
//! Like an operator, the judge looks for each event only in the messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_status::commit_text::without_orders;
use rendezvip_status::message::{MAX_SUBJECT, events_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use super::World;
use crate::addresses::vip;

/// The time between two looks at the VIPs, and so the error of a measured length.
pub(super) const LOOK: Duration = Duration::from_millis(25);

/// A longer outage or absence must have an entry of its own. The manual says 2 s.
const NOTABLE: Duration = Duration::from_secs(2).saturating_add(LOOK);

/// By how much an entry may exceed a length. Nodes round up, and the files have only whole seconds.
const TOLERANCE: Duration = Duration::from_secs(3);

/// A time in which a VIP was unreachable, or a daemon did not run.
#[derive(Debug, Clone, Copy)]
struct Gap {
    /// The number of the VIP or the node.
    index: usize,
    began: Instant,
    ended: Option<Instant>,
    /// For a VIP: the node that served it before.
    owner: Option<usize>,
    /// For a VIP: the node that served it afterwards.
    successor: Option<usize>,
    /// A port without heartbeats was dead, so no node can know the length.
    is_unmeasured: bool,
}

impl Gap {
    fn needs_an_entry(&self, now: Instant) -> bool {
        self.length(now) >= NOTABLE && !self.is_unmeasured
    }
    fn length(&self, now: Instant) -> Duration {
        self.ended.unwrap_or(now).since(self.began)
    }
}

/// Begins or ends the gap of a VIP or a node.
fn follow(gaps: &mut Vec<Gap>, index: usize, is_there: bool, now: Instant, owner: Option<usize>) {
    match gaps.iter_mut().find(|gap| gap.index == index && gap.ended.is_none()) {
        Some(gap) if is_there => gap.ended = Some(now),
        None if !is_there => gaps.push(Gap {
            index,
            began: now,
            ended: None,
            owner,
            successor: None,
            is_unmeasured: false,
        }),
        _ => {}
    }
}

/// The events that the judge has seen since its last verdict.
#[derive(Debug, Default)]
pub(super) struct LogJudge {
    outages: Vec<Gap>,
    absences: Vec<Gap>,
    /// The number of VIPs that each node served when it last ran.
    holdings: BTreeMap<usize, usize>,
    /// The nodes that the branch calls absent. Their deaths are no news.
    known_absent: BTreeSet<usize>,
    /// Whether a link between two nodes was cut.
    had_cut: bool,
    /// The node that has served each VIP last.
    owners: BTreeMap<usize, usize>,
    /// The nodes that have been off, or without a link.
    failed: BTreeSet<usize>,
    /// The first subject that was too long.
    long_subject: Option<String>,
    /// The events in the messages, each with the time of its commit.
    entries: Vec<(Instant, String)>,
}

impl LogJudge {
    /// Looks at the VIPs and the hosts.
    pub(crate) fn watch(&mut self, world: &World) {
        self.had_cut |= world.network.has_cuts();
        let vips = 0..world.commit.vips;
        for index in vips.clone() {
            let is_reachable = world.is_reachable(vip(index));
            follow(
                &mut self.outages,
                index,
                is_reachable,
                world.now,
                self.owners.get(&index).copied(),
            );
            if is_reachable && let [owner] = world.answering(index)[..] {
                self.owners.insert(index, owner);
                let has_just_ended =
                    |gap: &&mut Gap| gap.index == index && gap.ended == Some(world.now);
                if let Some(gap) = self.outages.iter_mut().rfind(has_just_ended) {
                    gap.successor = Some(owner);
                    gap.is_unmeasured = world.has_dead_service_port();
                }
            }
        }
        for node in world.commit.declared.iter().copied() {
            let runs = world.machines[node].engine.is_some();
            if world.machines[node].running_engine().is_none() || !world.has_link(node, 0) {
                self.failed.insert(node);
            }
            // A node counts from its first run on.
            if runs || (self.holdings.contains_key(&node) && !self.known_absent.contains(&node)) {
                follow(&mut self.absences, node, runs, world.now, None);
            }
            if runs && self.absences.iter().all(|gap| gap.index != node) {
                let served = vips.clone().filter(|it| world.answering(*it).contains(&node));
                self.holdings.insert(node, served.count());
            }
        }
    }

    /// Reads the message of a new commit, whose files have these `absent` nodes.
    pub(crate) fn read(&mut self, now: Instant, message: &str, absent: BTreeSet<usize>) {
        self.known_absent = absent;
        let subject = without_orders(message.lines().next().unwrap_or_default());
        if subject.chars().count() > MAX_SUBJECT {
            self.long_subject.get_or_insert_with(|| format!("`{subject}` is too long"));
        }
        let entries = events_of(message).into_iter().flat_map(|event| event.split("; "));
        self.entries.extend(entries.map(|entry| (now, entry.to_owned())));
    }

    /// The first thing that the log lacks or invents. Call it when a quorum has had the time to
    /// write. The next verdict covers only later events.
    pub(crate) fn verdict(&mut self, world: &World) -> Option<String> {
        let flaw = self
            .missing_outage(world.now)
            .or_else(|| self.invented_outage(world.now))
            .or_else(|| self.missing_death(world))
            .or_else(|| self.miscounted_death(world))
            .or_else(|| self.understated_wait(world))
            .or_else(|| self.missing_wait(world.now))
            .or_else(|| self.innocent_host(world))
            .or(self.long_subject.take());
        self.failed.clear();
        self.entries.clear();
        self.had_cut = false;
        self.outages.retain(|gap| gap.ended.is_none());
        self.absences.clear();
        self.holdings.clear();
        flaw
    }

    fn entries_since(&self, time: Instant) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(move |(at, _)| *at >= time).map(|(_, entry)| entry.as_str())
    }

    /// The VIPs whose outages overlap with this one must all be counted, and its length must be
    /// covered.
    fn missing_outage(&self, now: Instant) -> Option<String> {
        let notable = || self.outages.iter().filter(|gap| gap.needs_an_entry(now));
        for outage in notable() {
            let Some(ended) = outage.ended else { continue };
            let same = notable().filter(|it| it.began <= ended && it.ended >= Some(outage.began));
            let vips = same.map(|it| it.index).collect::<BTreeSet<_>>().len();
            let told: Vec<_> = self.entries_since(outage.began).filter_map(ended_outage).collect();
            let counted: usize = told.iter().map(|(vips, _)| vips).sum();
            let length = outage.length(now);
            if counted < vips || told.iter().all(|(_, told)| *told + LOOK < length) {
                return Some(format!("the log lacks {outage:?} of {vips} VIPs"));
            }
        }
        None
    }

    /// An entry must not have more VIPs or a longer time than an earlier outage. A new owner cannot
    /// know for how long the former one has served behind a cut, so that is an excuse.
    fn invented_outage(&self, now: Instant) -> Option<String> {
        if self.had_cut {
            return None;
        }
        for (at, entry) in &self.entries {
            let Some((vips, length)) = ended_outage(entry) else { continue };
            let earlier = || self.outages.iter().filter(|gap| gap.began <= *at);
            let affected: BTreeSet<usize> = earlier().map(|gap| gap.index).collect();
            if vips > affected.len() || earlier().all(|gap| gap.length(now) + TOLERANCE < length) {
                return Some(format!("`{entry}` exceeds {:?}", self.outages));
            }
        }
        None
    }

    fn missing_death(&self, world: &World) -> Option<String> {
        const ABSENT: [&str; 5] = ["down", "unreachable", "stopped", "no quorum without", "back"];
        let mut notable = self.absences.iter().filter(|gap| gap.length(world.now) >= NOTABLE);
        let missing = notable.find(|gap| {
            let name = world.commit.name(gap.index);
            !self.entries_since(gap.began).any(|entry| {
                names(entry, &name) && ABSENT.iter().any(|words| entry.contains(words))
            })
        })?;
        Some(format!("the log lacks the absence {missing:?}"))
    }

    /// If a host's VIPs had one outage each, the entry of its departure must cover the longest.
    fn understated_wait(&self, world: &World) -> Option<String> {
        for node in world.commit.declared.iter().copied() {
            let name = world.commit.name(node);
            let is_departure = |entry: &&str| {
                entry.starts_with(&format!("{name} "))
                    && !entry.starts_with(&format!("{name} is back"))
            };
            let entries = self.entries_since(Instant::ZERO).filter(is_departure);
            let [(entry, told)] =
                Vec::from_iter(entries.filter_map(|it| Some((it, stated_wait(it)?))))[..]
            else {
                continue;
            };
            let of_host = Vec::from_iter(self.outages.iter().filter(|gap| gap.owner == Some(node)));
            let is_one_event = of_host.iter().all(|gap| gap.began == of_host[0].began);
            let longest = of_host.iter().map(|gap| gap.length(world.now)).max();
            if is_one_event
                && longest.is_some_and(|longest| told + LOOK < longest && longest < NOTABLE)
            {
                return Some(format!("`{entry}` is less than {longest:?}"));
            }
        }
        None
    }

    /// Any other outage that ended on another owner must be covered by an entry about a move. An entry
    /// without a length covers any.
    fn missing_wait(&self, now: Instant) -> Option<String> {
        let is_move = |entry: &&str| entry.contains(" moved") || entry.contains(" took ");
        let is_short_move = |gap: &&Gap| {
            !gap.needs_an_entry(now) && gap.owner.zip(gap.successor).is_some_and(|(a, b)| a != b)
        };
        let missing = self.outages.iter().filter(is_short_move).find(|gap| {
            let entries = || self.entries_since(gap.began);
            let covers = |wait: Duration| wait + LOOK >= gap.length(now);
            !entries().any(|entry| ended_outage(entry).is_some())
                && !entries().filter(is_move).any(|entry| stated_wait(entry).is_none_or(covers))
        })?;
        Some(format!("the log lacks the wait {missing:?}"))
    }

    /// No entry may say that a host went down which ran, with a link. Behind a cut, its peers cannot
    /// know better.
    fn innocent_host(&self, world: &World) -> Option<String> {
        let mut sound = world.commit.declared.iter().filter(|node| !self.failed.contains(node));
        sound.find_map(|node| {
            let name = world.commit.name(*node);
            let blames = |entry: &&str| {
                let Some((hosts, _)) =
                    entry.split_once(" went down").or(entry.split_once(" is down"))
                else {
                    return false;
                };
                !self.had_cut && !hosts.contains(':') && names(hosts, &name)
            };
            let entry = self.entries_since(Instant::ZERO).find(blames)?;
            Some(format!("`{entry}` blames the sound host {name}"))
        })
    }

    /// If one host has failed and nothing else, its first entry must count the VIPs that it had.
    fn miscounted_death(&self, world: &World) -> Option<String> {
        let [death] = self.absences[..] else { return None };
        let is_alone = |gap: &Gap| gap.began >= death.began && gap.length(world.now) < NOTABLE;
        let name = world.commit.name(death.index);
        let entry = self.entries_since(death.began).find(|entry| names(entry, &name))?;
        if self.had_cut || entry.contains("no quorum") || !self.outages.iter().all(is_alone) {
            return None;
        }
        let effect = entry.split_once(": ").map(|(_, effect)| effect);
        let told = effect.filter(|it| it.contains("VIP") || it.contains("took")).map_or(0, vips_in);
        let held = *self.holdings.get(&death.index)?;
        (told != held).then(|| format!("`{entry}` should count {held} VIPs"))
    }
}

fn names(entry: &str, node: &NodeName) -> bool {
    entry.split([' ', ',', ':']).any(|word| word == node.as_str())
}

/// The time for which an entry says that clients waited at most.
fn stated_wait(entry: &str) -> Option<Duration> {
    if entry.contains(", no outage") {
        return Some(Duration::ZERO);
    }
    let (millis, _) = entry.split_once("no answer for at most ")?.1.split_once(" ms")?;
    millis.parse().ok().map(Duration::from_millis)
}

/// The number of VIPs at the start of a text. A single VIP is named instead.
fn vips_in(text: &str) -> usize {
    text.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or(1)
}

/// The number of VIPs and the length in an entry about the end of an outage.
fn ended_outage(entry: &str) -> Option<(usize, Duration)> {
    let (vips, length) = entry.split_once("an outage of ")?;
    let words: Vec<&str> = length.split([' ', ',', ':']).collect();
    let mut seconds = 0;
    for pair in words.windows(2) {
        let unit = match pair[1] {
            "s" => 1,
            "min" => 60,
            "h" => 3_600,
            _ => continue,
        };
        seconds += unit * pair[0].parse::<u64>().ok()?;
    }
    Some((vips_in(vips), Duration::from_secs(seconds)))
}
