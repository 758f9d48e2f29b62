//! Checks that the VIPs of other nodes resolve to their owners' MAC addresses, by asking for them
//! as a client would.
//!
//! A node asks for a VIP soon after a change and every 30 s after that, with a few requests a
//! second for all VIPs together. One wrong answer proves nothing, because a hand-over may be in
//! progress or a frame lost. Three in a row do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::conflict::{Claim, ClaimKind};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Delay of the first request after a change. The announcements of a hand-over come first.
const FIRST_REQUEST_DELAY: Duration = Duration::from_secs(1);
/// How long a request waits for answers. After a wrong one the next request follows at once.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of wrong answers in a row that make a contradiction.
const MISSES: u8 = 3;
/// Time until the next request after a contradiction.
const INTERVAL_IF_WRONG: Duration = Duration::from_secs(10);
/// Time until the next request after a right answer.
const INTERVAL_IF_RIGHT: Duration = Duration::from_secs(30);

/// Time between two batches of requests. Switches limit ARP by the second.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The expected answer for a VIP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// Interface to ask on.
    pub iface: InterfaceName,
    /// MAC addresses of its owner.
    pub macs: Vec<[u8; 6]>,
}

/// A difference between the wire and the owner's report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contradiction {
    /// No host answers for the VIP.
    Silence,
    /// Another host answers, with or without the owner.
    Other(MacAddr),
}

#[derive(Debug)]
struct Watch {
    expected: Expected,
    /// Time of the next request, or the end of the wait for answers.
    due: Instant,
    awaiting: bool,
    owner_answered: bool,
    other_answered: Option<MacAddr>,
    misses: u8,
}

/// Checks the VIPs of other nodes.
#[derive(Debug)]
pub struct Resolver {
    /// Maximum number of requests in a second. They leave in one batch, which saves CPU time.
    rate: u32,
    /// The next batch of requests leaves no earlier than this.
    free_at: Instant,
    watched: BTreeMap<Vip, Watch>,
    /// Requests by the time at which they are due. Overdue ones stay in that order.
    requests: BTreeSet<(Instant, Vip)>,
    /// Ends of the waits for answers.
    replies: BTreeSet<(Instant, Vip)>,
    /// Current contradictions. The engine reads them at each step, and usually there are none.
    contradicted: BTreeMap<Vip, Contradiction>,
}

impl Resolver {
    /// Creates a resolver that sends at most `rate` requests a second.
    pub fn new(rate: u32) -> Self {
        Self {
            rate: rate.max(1),
            free_at: Instant::ZERO,
            watched: BTreeMap::new(),
            requests: BTreeSet::new(),
            replies: BTreeSet::new(),
            contradicted: BTreeMap::new(),
        }
    }

    /// Replaces the VIPs to check. Unchanged ones keep their state.
    pub fn set(&mut self, now: Instant, wanted: BTreeMap<Vip, Expected>) {
        let gone: Vec<Vip> =
            self.watched.keys().filter(|vip| !wanted.contains_key(vip)).copied().collect();
        for vip in gone {
            self.forget(vip);
        }
        for (vip, expected) in wanted {
            if self.watched.get(&vip).is_some_and(|watch| watch.expected == expected) {
                continue;
            }
            self.forget(vip);
            let due = now + FIRST_REQUEST_DELAY;
            self.requests.insert((due, vip));
            let watch = Watch {
                expected,
                due,
                awaiting: false,
                owner_answered: false,
                other_answered: None,
                misses: 0,
            };
            self.watched.insert(vip, watch);
        }
    }

    /// The expected answer for a VIP, if it is checked.
    pub fn expected(&self, vip: Vip) -> Option<&Expected> {
        self.watched.get(&vip).map(|watch| &watch.expected)
    }

    fn forget(&mut self, vip: Vip) {
        if let Some(watch) = self.watched.remove(&vip) {
            let queue = if watch.awaiting { &mut self.replies } else { &mut self.requests };
            queue.remove(&(watch.due, vip));
            self.contradicted.remove(&vip);
        }
    }

    /// Handles a claim.
    pub fn received(&mut self, claim: &Claim) {
        let Some(watch) = self.watched.get_mut(&claim.vip) else { return };
        if !watch.awaiting
            || claim.iface != watch.expected.iface
            || claim.kind != ClaimKind::Answered
        {
            return;
        }
        if watch.expected.macs.contains(&claim.mac.0) {
            watch.owner_answered = true;
        } else {
            watch.other_answered = Some(claim.mac);
        }
    }

    /// The VIPs to ask for now, each with its interface, and `room` at most.
    pub fn poll(&mut self, now: Instant, room: usize) -> Vec<(InterfaceName, Vip)> {
        while let Some(vip) = take_due(&mut self.replies, now) {
            if let Some(watch) = self.watched.get_mut(&vip) {
                let again = match watch.judge() {
                    None => {
                        self.contradicted.remove(&vip);
                        INTERVAL_IF_RIGHT
                    }
                    Some(_) if watch.misses < MISSES => Duration::ZERO,
                    Some(wrong) => {
                        self.contradicted.insert(vip, wrong);
                        INTERVAL_IF_WRONG
                    }
                };
                watch.due = now + again;
                self.requests.insert((watch.due, vip));
            }
        }
        let mut asked = Vec::new();
        while self.free_at <= now
            && asked.len() < room.min(self.rate as usize)
            && let Some(vip) = take_due(&mut self.requests, now)
        {
            if let Some(watch) = self.watched.get_mut(&vip) {
                watch.awaiting = true;
                watch.owner_answered = false;
                watch.other_answered = None;
                watch.due = now + REPLY_TIMEOUT;
                self.replies.insert((watch.due, vip));
                asked.push((watch.expected.iface.clone(), vip));
            }
        }
        if !asked.is_empty() {
            self.free_at = now + BATCH_INTERVAL;
        }
        asked
    }

    /// When to poll next.
    pub fn next_deadline(&self) -> Option<Instant> {
        let request = self.requests.first().map(|(due, _)| (*due).max(self.free_at));
        let answer = self.replies.first().map(|(until, _)| *until);
        request.into_iter().chain(answer).min()
    }

    /// Current contradictions.
    pub fn contradictions(&self) -> impl Iterator<Item = (Vip, Contradiction)> + '_ {
        self.contradicted.iter().map(|(vip, what)| (*vip, *what))
    }
}

/// Removes and returns the first VIP of a queue, if it is due.
fn take_due(queue: &mut BTreeSet<(Instant, Vip)>, now: Instant) -> Option<Vip> {
    if queue.first()?.0 > now {
        return None;
    }
    queue.pop_first().map(|(_, vip)| vip)
}

impl Watch {
    /// Ends the wait for answers and returns what was wrong with them.
    fn judge(&mut self) -> Option<Contradiction> {
        self.awaiting = false;
        let wrong = match (self.owner_answered, self.other_answered) {
            (true, None) => None,
            (_, Some(mac)) => Some(Contradiction::Other(mac)),
            (false, None) => Some(Contradiction::Silence),
        };
        self.misses = if wrong.is_some() { self.misses.saturating_add(1) } else { 0 };
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: MacAddr = MacAddr([2, 0, 0, 0, 0, 0x0b]);
    const OTHER: MacAddr = MacAddr([2, 0, 0, 0, 0, 0x0c]);

    fn vip(n: u8) -> Vip {
        format!("10.99.0.{n}").parse().unwrap()
    }

    fn expected() -> Expected {
        Expected { iface: InterfaceName::new("eth0").unwrap(), macs: vec![OWNER.0] }
    }

    fn watching(vips: impl IntoIterator<Item = u8>) -> Resolver {
        let mut resolver = Resolver::new(10);
        resolver.set(Instant::ZERO, vips.into_iter().map(|n| (vip(n), expected())).collect());
        resolver
    }

    /// Runs until `seconds` have passed. `answers` gives the claims that answer each request.
    fn run(
        resolver: &mut Resolver,
        seconds: u64,
        answers: impl Fn(Vip) -> Vec<(MacAddr, ClaimKind)>,
    ) -> Vec<(u64, Vip)> {
        let mut asked = Vec::new();
        while let Some(now) =
            resolver.next_deadline().filter(|at| *at <= Instant::from_micros(seconds * 1_000_000))
        {
            for (iface, vip) in resolver.poll(now, usize::MAX) {
                asked.push((now.as_micros() / 1_000, vip));
                for (mac, kind) in answers(vip) {
                    resolver.received(&Claim { iface: iface.clone(), vip, mac, kind });
                }
            }
        }
        asked
    }

    fn contradictions(resolver: &Resolver) -> Vec<(Vip, Contradiction)> {
        resolver.contradictions().collect()
    }

    /// Once after a change, then every 30 s.
    #[test]
    fn answered_vip_is_checked_rarely() {
        let mut resolver = watching([7]);
        let asked = run(&mut resolver, 70, |_| vec![(OWNER, ClaimKind::Answered)]);
        assert_eq!(asked, [(1_000, vip(7)), (32_000, vip(7)), (63_000, vip(7))]);
        assert_eq!(contradictions(&resolver), []);
    }

    /// One answer clears the report.
    #[test]
    fn silence_is_reported_after_three_questions() {
        let mut resolver = watching([7]);
        let asked = run(&mut resolver, 3, |_| Vec::new());
        assert_eq!(asked, [(1_000, vip(7)), (2_000, vip(7)), (3_000, vip(7))]);
        assert_eq!(contradictions(&resolver), []);
        run(&mut resolver, 4, |_| Vec::new());
        assert_eq!(contradictions(&resolver), [(vip(7), Contradiction::Silence)]);
        let asked = run(&mut resolver, 20, |_| vec![(OWNER, ClaimKind::Answered)]);
        assert_eq!(asked, [(14_000, vip(7))]);
        assert_eq!(contradictions(&resolver), []);
    }

    /// With and without an answer of the owner.
    #[test]
    fn other_answers_are_reported() {
        for both in [false, true] {
            let mut resolver = watching([7]);
            run(&mut resolver, 4, |_| {
                let owner = both.then_some((OWNER, ClaimKind::Answered));
                owner.into_iter().chain([(OTHER, ClaimKind::Answered)]).collect()
            });
            assert_eq!(contradictions(&resolver), [(vip(7), Contradiction::Other(OTHER))]);
        }
    }

    #[test]
    fn announcements_are_not_answers() {
        let mut resolver = watching([7]);
        run(&mut resolver, 4, |_| {
            vec![(OTHER, ClaimKind::Announced), (OWNER, ClaimKind::Announced)]
        });
        assert_eq!(contradictions(&resolver), [(vip(7), Contradiction::Silence)]);
    }

    /// A hundred VIPs changed at once. Each is asked for once, ten a second.
    #[test]
    fn questions_respect_the_rate() {
        let mut resolver = watching(0..100);
        let asked = run(&mut resolver, 30, |_| vec![(OWNER, ClaimKind::Answered)]);
        assert_eq!(asked.iter().map(|(_, vip)| *vip).collect::<BTreeSet<_>>().len(), 100);
        assert_eq!(asked.len(), 100);
        assert!(asked.windows(11).all(|some| some[10].0 - some[0].0 >= 1_000), "{asked:?}");
        assert!(asked[99].0 <= 12_000, "{asked:?}");
    }

    #[test]
    fn small_batch_counts_for_a_whole_second() {
        let mut resolver = watching([0]);
        resolver
            .set(Instant::from_micros(100_000), (0..20).map(|n| (vip(n), expected())).collect());
        let asked = run(&mut resolver, 30, |_| vec![(OWNER, ClaimKind::Answered)]);
        assert_eq!(asked.len(), 20);
        assert!(asked.windows(11).all(|some| some[10].0 - some[0].0 >= 1_000), "{asked:?}");
    }

    #[test]
    fn questions_go_out_in_due_order() {
        let mut resolver = Resolver::new(1);
        let set = |vips: &[u8]| -> BTreeMap<Vip, Expected> {
            vips.iter().map(|n| (vip(*n), expected())).collect()
        };
        resolver.set(Instant::ZERO, set(&[8, 9]));
        resolver.set(Instant::from_micros(500_000), set(&[7, 8, 9]));
        let asked = run(&mut resolver, 10, |_| vec![(OWNER, ClaimKind::Answered)]);
        assert_eq!(asked, [(1_000, vip(8)), (2_000, vip(9)), (3_000, vip(7))]);
    }

    #[test]
    fn unchanged_vips_keep_their_state() {
        let mut resolver = watching([7, 8]);
        run(&mut resolver, 5, |_| Vec::new());
        assert_eq!(contradictions(&resolver).len(), 2);
        resolver.set(Instant::from_micros(5_000_000), [(vip(7), expected())].into());
        assert_eq!(contradictions(&resolver), [(vip(7), Contradiction::Silence)]);
        let moved = Expected { macs: vec![OTHER.0], ..expected() };
        resolver.set(Instant::from_micros(5_000_000), [(vip(7), moved)].into());
        assert_eq!(contradictions(&resolver), []);
        assert_eq!(
            run(&mut resolver, 30, |_| vec![(OTHER, ClaimKind::Answered)]),
            [(6_000, vip(7))]
        );
    }
}
