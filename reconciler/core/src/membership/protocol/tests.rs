//! One node among peers that say what a test tells them to.

use super::*;
use crate::membership::heartbeat::{PeerReport, Says};
use crate::membership::view::{Member, ViewBody};

pub(super) fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

pub fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

pub fn names(text: &str) -> BTreeSet<NodeName> {
    text.split(' ').map(name).collect()
}

/// A node that booted at 0 with these voters on its disk, and has loaded a generation that declares these nodes.
pub(super) fn node(me: &str, disk: Option<&Configuration>, declared: &str) -> Protocol {
    let on_disk = OnDisk { configuration: disk.cloned(), ..OnDisk::default() };
    let birth = Birth { me: name(me), epoch: 7, on_disk, at: Instant::ZERO, without: Vec::new() };
    let mut node = Protocol::new(birth, Timing::default());
    node.load(Digest::of(b"one"), names(declared));
    node
}

fn view(number: u64, configuration: &Configuration, generation: &str, members: &str) -> Arc<View> {
    let member = Member { epoch: 7, eligibility: NodeEligibility::default().digest() };
    let members = names(members).into_iter().map(|name| (name, member)).collect();
    let generation = Digest::of(generation.as_bytes());
    Arc::new(View::new(ViewBody { number, configuration: configuration.clone(), generation, members }))
}

impl Protocol {
    /// The heartbeat of a node like this one that has accepted the view.
    fn accepting(&self, view: &Arc<View>) -> Heartbeat {
        Heartbeat { accepted: Some(view.id()), views: vec![view.clone()], ..self.common(at(0)) }
    }

    /// A step in which these nodes are heard, each with its epoch.
    pub(super) fn step(&mut self, millis: u64, heard: &[(&str, u64, &Heartbeat)]) -> Vec<Outgoing> {
        self.begin(at(millis));
        for (from, epoch, heartbeat) in heard {
            self.hear(at(millis), &name(from), *epoch, millis, heartbeat).unwrap();
        }
        self.advance_on_a_fast_disk(at(millis));
        self.flush(at(millis))
    }

    /// [`Protocol::advance`] to the end, on a disk that takes no time.
    pub(super) fn advance_on_a_fast_disk(&mut self, now: Instant) {
        loop {
            let changed = self.advance(now);
            match self.take_to_persist() {
                Some(on_disk) => self.persisted(on_disk),
                None if !changed => return,
                None => {}
            }
        }
    }
}

#[test]
fn member_without_vote_begins_anew() {
    let both = Configuration::first(names("a b c")).towards(names("a c"));
    let epoch_after = |configuration: &Configuration| {
        let mut here = node("b", Some(&both), "a b c");
        let heartbeat = here.accepting(&view(48, configuration, "one", "a b c"));
        here.step(500, &[("a", 7, &heartbeat)]);
        here.epoch()
    };
    assert_eq!(epoch_after(&both), 7, "it is named, and can accept that");
    // The others cannot leave it out, because it is not gone, and it can never accept the view. That view would never be settled.
    assert_eq!(epoch_after(&both.completed().unwrap()), 8);
}

/// A heartbeat of a broken node must not keep others from noticing its death for an hour.
#[test]
fn absurd_lease_is_ignored() {
    let (mut here, b) = (node("a", None, "a b"), name("b"));
    let heartbeat = here.common(at(1));
    here.hear(at(500), &b, 7, 1, &heartbeat).unwrap();
    let absurd = Heartbeat { lease: u32::MAX, ..heartbeat };
    assert_eq!(here.hear(at(510), &b, 7, 2, &absurd), Err(Unheard::Stale));
    assert!(here.hears(at(600), &b) && !here.hears(at(700), &b));
}

/// A majority restarted, and went on by the next commit alone with a member that could not fetch it. Nothing was
/// ever settled (seed 0x50aec92 with 5 nodes).
#[test]
fn member_without_generation_makes_room() {
    let view = view(48, &Configuration::first(names("a b c")), "two", "a b c");
    let mut here = node("b", None, "a b c");
    let mut epoch_at = |until: u64| {
        for millis in (until - 2_990..=until).step_by(10) {
            let heartbeat = here.accepting(&view);
            here.step(millis, &[("a", 7, &heartbeat), ("c", 7, &heartbeat)]);
        }
        here.epoch()
    };
    assert_eq!(epoch_at(3_500), 7, "it may be about to fetch it");
    assert_eq!(epoch_at(6_500), 8);
}

/// After a restart of all nodes, view numbers start again, and an isolated node had a higher one. A node that
/// remembered it began a new incarnation each time it was named (seed 7 with 5 nodes, after 24 h).
#[test]
fn silent_peers_view_ends_no_incarnation() {
    let configuration = Configuration::first(names("a b c"));
    let mut here = node("b", Some(&configuration), "a b c");
    let (old, new) = (view(99, &configuration, "two", "a c"), view(1, &configuration, "one", "a b"));
    let (before, after) = (here.accepting(&old), here.accepting(&new));
    here.step(500, &[("c", 7, &before)]);
    for millis in (510..1_100).step_by(10) {
        let heartbeat = if millis > 900 { after.clone() } else { here.common(at(millis)) };
        here.step(millis, &[("a", 7, &heartbeat)]);
    }
    assert_eq!((here.accepted().map(|view| view.id()), here.epoch()), (Some(new.id()), 7));
}

/// A host lost its disk, and with it the epoch that its clock was behind. Peers that booted since heard only the earlier
/// epoch, and took the member of the view for alive as long as they heard the host (seed 0x422 with 4 nodes).
#[test]
fn later_epoch_that_nobody_heard_is_gone() {
    let mut here = node("b", Some(&Configuration::first(names("a b c"))), "a b c");
    for millis in (10..500).step_by(10) {
        let heartbeat = here.common(at(millis));
        here.step(millis, &[("c", 5, &heartbeat)]);
    }
    let is_gone = |epoch: u64| here.is_gone(at(500), &name("c"), epoch);
    assert_eq!((is_gone(5), is_gone(9)), (false, true));
}

/// The second of two incarnations had the same epoch as the first, whose last datagram a peer had heard, and so
/// was never heard.
#[test]
fn early_incarnations_get_distinct_epochs() {
    let epoch_after = |epoch: u64| {
        let mut here = node("a", None, "a b");
        here.incarnation.epoch = epoch;
        let mut heartbeat = here.common(at(500));
        heartbeat.peers = vec![PeerReport { name: name("a"), epoch: 1_000, counter: 1, says: Says::GONE }];
        here.hear(at(500), &name("b"), 8, 1, &heartbeat).unwrap();
        here.epoch()
    };
    assert!(epoch_after(5) > 1_000 && epoch_after(9) > 1_000);
    assert_ne!(epoch_after(5), epoch_after(9));
}

/// Two machines with one name and the same peers took each other's place hundreds of times a second, and no majority ever had both
/// of its members.
#[test]
fn machines_with_one_name_take_few_turns() {
    let epochs = |had_lease: bool, says: Says| {
        let mut here = node("a", None, "a b");
        here.incarnation.had_lease = had_lease;
        let mut epochs = BTreeSet::new();
        for millis in (500..60_000).step_by(10) {
            let mut heartbeat = here.common(at(millis));
            // The other machine has just chosen a later epoch.
            heartbeat.peers = vec![PeerReport { name: name("a"), epoch: here.epoch() + 9, counter: 1, says }];
            here.step(millis, &[("b", 8, &heartbeat)]);
            epochs.insert(here.epoch());
        }
        epochs.len()
    };
    assert_eq!(epochs(false, Says::default()), 1, "the other one keeps the name");
    assert!((2..5).contains(&epochs(true, Says::default())));
    assert!(epochs(false, Says::GONE) > 1_000, "an earlier incarnation of this machine");
}

/// Two nodes that waited for a new member proposed to each other, for ever, a view that named its earlier
/// incarnation (seed 0x4692682).
#[test]
fn view_of_earlier_incarnation_is_dropped() {
    let mut here = node("a", None, "a b");
    let view = view(48, &Configuration::first(names("a b")), "one", "b");
    let mut suits_after = |epoch: u64| {
        let heartbeat = here.common(at(500));
        here.hear(at(500), &name("b"), epoch, 1, &heartbeat).unwrap();
        here.suits_members(&view)
    };
    assert!(suits_after(7) && !suits_after(8));
}

/// The next voters of two nodes crossed. The one that may not yield proposed a higher view without a node that
/// the other's view names, and nobody ever accepted it (seed 0x1e84c1 with 12 VIPs, after 4 h).
#[test]
fn higher_view_keeps_reachable_members() {
    // In a configuration in which b's has the higher short name.
    let mut even = Configuration::first(names("a b"));
    let (own, other) = loop {
        let (own, other) = (even.towards(names("b")), even.towards(names("a b c")));
        if pace::named(&own) > pace::named(&other) {
            break (own, other);
        }
        even = even.towards(names("a b")).completed().unwrap();
    };
    let says = |from: &str, disk: &Configuration, view: &Arc<View>| node(from, Some(disk), "a b c").accepting(view);
    let before = says("a", &own, &view(48, &own, "one", "a b"));
    let [now, third] = ["a", "c"].map(|from| says(from, &other, &view(49, &other, "one", "a b c")));
    let mut here = node("b", Some(&own), "a b c");
    for millis in (500..3_000).step_by(10) {
        here.step(millis, &[("a", 7, if millis < 510 { &before } else { &now }), ("c", 7, &third)]);
    }
    let accepted = here.accepted().unwrap();
    assert!(accepted.id().number > 49 && *accepted.configuration() == own, "{accepted:?}");
    assert!(accepted.has(&name("c"), 7), "{accepted:?}");
}

#[test]
fn outdated_view_is_forgotten() {
    let odd = Configuration::first(names("a b c")).towards(names("b"));
    let behind = node("a", Some(&odd), "a b c").accepting(&view(48, &odd, "one", "a b c"));
    let ahead = node("b", odd.completed().as_ref(), "a b c");
    let mut here = node("c", Some(&odd), "a b c");
    let mut run = |span: std::ops::Range<u64>, b_speaks: bool| {
        for millis in span.step_by(10) {
            let ahead = ahead.common(at(millis));
            let heard = [("a", 7, &behind), ("b", 8, &ahead)];
            here.step(millis, &heard[..1 + usize::from(b_speaks)]);
        }
        here.accepted().is_some()
    };
    assert!(run(500..510, false));
    assert!(run(510..2_400, true), "those of now may come to it yet");
    assert!(!run(2_400..9_000, true), "b cannot take it back, and a still offers it");
}

/// After a stall, the node has some time to ask for its lease. An old ack that waited in the socket must not take that time away.
#[test]
fn late_ack_hastens_no_lapse() {
    let voters = Configuration::first(names("a b c"));
    let mut here = node("a", Some(&voters), "a b c");
    let heartbeat = here.accepting(&view(1, &voters, "one", "a b c"));
    here.step(500, &[("b", 7, &heartbeat)]);
    for (now, until) in [(500, 600), (599, 601)] {
        here.make_up_for(at(now), Duration::from_millis(50));
        here.peers.get_mut(&name("b")).unwrap().ack_until = Some(at(until));
        here.renew_lease(at(now));
    }
    assert_eq!((here.lease(), here.lapses_at), (Some(at(601)), at(599) + here.timing.retry * 3));
}

/// The disk of a node may name voters that were retired long ago. Then it never hears a majority of them.
#[test]
fn only_silent_voters_end_an_incarnation() {
    let epoch_after = |silent: &str| {
        let mut here = node("c", Some(&Configuration::first(names("a b c"))), "a c d");
        let heartbeat = here.common(at(0));
        here.step(1, &[(silent, 7, &heartbeat)]);
        (10..400).step_by(10).for_each(|millis| drop(here.step(millis, &[])));
        here.epoch()
    };
    assert_eq!((epoch_after("d"), epoch_after("a")), (7, 8));
}
