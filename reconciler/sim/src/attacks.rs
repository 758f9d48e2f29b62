//! Attacks: scripted faults, most of them the counter-example to one rule of the protocol.
//!
//! In: random numbers, the number of nodes. Out: [`Fault`]s with the time of each. Not here: their
//! effect (`world::injection`), their kinds and random ones (`faults`).
//!
//! Without its rule, two nodes would answer for one VIP under the attack. Roles and times depend on
//! the seed. The times fit the default profile (L 165 ms, D 168 ms). With other profiles, an attack
//! is only a series of faults.

use std::collections::BTreeSet;
use std::time::Duration;

use super::faults::{Fault, links};
use super::node::Trouble;
use super::random::Random;

/// An attack, named after the situation that a missing rule misjudges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attack {
    /// An isolated node is heard again before it hears others, so it could go on where it stopped.
    DeafReturn,
    /// Two nodes give up their VIPs one after the other, and a third sees only the second change.
    SkippedView,
    /// A planned stop.
    PlannedStop,
    /// A node reports a peer as silent, and hears it again at once.
    HeardAgain,
    /// As before, and the node that went on without the peer hears it again.
    AckedFromOutside,
    /// As before, and the peer is readmitted at once, while a third node still relies on the old
    /// report.
    TakenBackAtOnce,
    /// Two rival changes of the voters, each begun by nodes that do not hear the others.
    TwoChanges,
    /// The voters shrink to one node. It is isolated, and the others restart.
    LeftBehind,
    /// The voters shrink to one node. The others lose power before that is on their disks.
    ForgottenSets,
    /// The voters shrink to one node, which is isolated. One of the others never heard of it, and
    /// another lost its disk.
    LostDisk,
    /// Two changes of the voters cross, and the node that could decide loses its disk. Then the
    /// network splits again and again.
    LostVote,
    /// A majority dies, and an operator forms the cluster without it. Then it comes back behind a
    /// cut, partly with empty disks.
    FormedWithout,
    /// An operator forms the cluster without a majority that runs or boots behind a cut, where it
    /// cannot read the status branch.
    MistakenForm,
    /// The voters grow by a majority, and the old ones do not hear that the change is complete.
    Outgrown,
    /// The voters change while a node's lease rests on the ones that leave.
    LeaseOfTheOldSet,
    /// One node is isolated and still has its lease, and all others restart at once.
    QuickRestart,
    /// All nodes are replaced, and the new ones do not hear the old.
    AllReplaced,
    /// All nodes but one change to a shorter heartbeat. That one is isolated with its longer lease.
    OtherPace,
    /// One node changes to a far longer heartbeat and is isolated. The others restart before that
    /// is on their disks.
    LongerPace,
    /// All nodes change from a very long heartbeat to a short one. The first is isolated, and the
    /// others restart one by one.
    ShorterPace,
}

impl Attack {
    /// All of them.
    pub const ALL: [Self; 20] = [
        Self::DeafReturn,
        Self::SkippedView,
        Self::PlannedStop,
        Self::HeardAgain,
        Self::AckedFromOutside,
        Self::TakenBackAtOnce,
        Self::TwoChanges,
        Self::LeftBehind,
        Self::ForgottenSets,
        Self::LostDisk,
        Self::LostVote,
        Self::FormedWithout,
        Self::MistakenForm,
        Self::Outgrown,
        Self::LeaseOfTheOldSet,
        Self::QuickRestart,
        Self::AllReplaced,
        Self::OtherPace,
        Self::LongerPace,
        Self::ShorterPace,
    ];

    /// Minimum number of nodes.
    pub const fn nodes(self) -> usize {
        match self {
            Self::TakenBackAtOnce => 5,
            Self::AllReplaced => 6,
            Self::Outgrown | Self::LeaseOfTheOldSet => 7,
            _ => 3,
        }
    }

    /// The faults, each with its time since the beginning.
    pub(super) fn faults(self, random: &mut Random, nodes: usize) -> Vec<(Duration, Fault)> {
        let mut plan = Plan { faults: Vec::new(), nodes };
        // Three nodes have roles, and the others none.
        let mut roles: Vec<usize> = (0..nodes).collect();
        for at in (1..nodes).rev() {
            roles.swap(at, random.pick(at + 1));
        }
        match self {
            Self::DeafReturn => deaf_return(&mut plan, random, roles[0]),
            Self::SkippedView => skipped_view(&mut plan, random, &roles),
            Self::PlannedStop => plan.at(
                random.below(100),
                Fault::Leave { node: roles[0], down: Duration::from_millis(700) },
            ),
            Self::HeardAgain => heard_again(&mut plan, random, &roles),
            Self::AckedFromOutside => acked_from_outside(&mut plan, random, &roles),
            Self::TakenBackAtOnce => taken_back_at_once(&mut plan, random),
            Self::TwoChanges => two_changes(&mut plan, random, nodes),
            Self::LeftBehind => {
                let apart = random.between(300, 4000);
                left_behind(&mut plan, random, roles[0], apart, 100);
            }
            Self::ForgottenSets => {
                let apart = random.between(100, 600);
                left_behind(&mut plan, random, roles[0], apart, 1);
            }
            Self::LostDisk => lost_disk(&mut plan, random, &roles),
            Self::LostVote => lost_vote(&mut plan, random),
            Self::FormedWithout => formed_without(&mut plan, random, &roles),
            Self::MistakenForm => mistaken_form(&mut plan, random, &roles),
            Self::Outgrown => outgrown(&mut plan, random, &roles),
            Self::LeaseOfTheOldSet => lease_of_the_old_set(&mut plan, random, &roles),
            Self::QuickRestart => quick_restart(&mut plan, random, roles[0]),
            Self::AllReplaced => all_replaced(&mut plan, random),
            Self::OtherPace => other_pace(&mut plan, random, roles[0]),
            Self::LongerPace => longer_pace(&mut plan, random, roles[0]),
            Self::ShorterPace => shorter_pace(&mut plan, random, roles[0]),
        }
        plan.faults.sort_by_key(|(at, _)| *at);
        plan.faults
    }
}

/// A list of faults to fill in.
struct Plan {
    faults: Vec<(Duration, Fault)>,
    nodes: usize,
}

impl Plan {
    fn at(&mut self, millis: u64, fault: Fault) {
        self.at_micros(millis * 1000, fault);
    }

    fn at_micros(&mut self, micros: u64, fault: Fault) {
        self.faults.push((Duration::from_micros(micros), fault));
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.nodes).filter(|other| *other != node).collect()
    }

    fn deafen(&mut self, millis: u64, node: usize) {
        self.at(millis, Fault::Cut(links(self.nodes, |_, to| to == node)));
    }

    fn mute(&mut self, millis: u64, node: usize) {
        self.at(millis, Fault::Cut(links(self.nodes, |from, _| from == node)));
    }

    fn hears_again(&mut self, millis: u64, node: usize) {
        self.at(millis, Fault::Mend(links(self.nodes, |_, to| to == node)));
    }

    fn is_heard_again(&mut self, millis: u64, node: usize) {
        self.at(millis, Fault::Mend(links(self.nodes, |from, _| from == node)));
    }

    fn declare(
        &mut self,
        millis: u64,
        names: &[usize],
        by: impl IntoIterator<Item = usize>,
        within: u64,
    ) {
        let names = names.iter().copied().collect();
        self.at(millis, Fault::Declare { names, by: by.into_iter().collect(), within });
    }
}

/// The node is isolated until its lease is over, then heard for long enough to be readmitted, and
/// only then hears the others.
fn deaf_return(plan: &mut Plan, random: &mut Random, node: usize) {
    plan.deafen(0, node);
    plan.mute(0, node);
    let heard = random.between(170, 500);
    plan.is_heard_again(heard, node);
    plan.hears_again(heard + random.between(2000, 5000), node);
}

/// `owner` drains, and its VIPs go to `next`. That node loses its interfaces and goes deaf, and the
/// VIPs go on to `last`, which never saw the view in between.
fn skipped_view(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let owner = roles[0];
    let next = roles[1];
    let last = roles[2];
    plan.deafen(0, last);
    plan.at(1, Fault::Drain { node: owner, on: true });
    let second = random.between(2, 9);
    plan.at(second, Fault::Trouble { node: next, trouble: Trouble::NoInterfaces, on: true });
    let deaf = second * 1000 + random.below(150);
    for other in plan.others(next) {
        plan.at_micros(deaf, Fault::Cut(vec![(other, next)]));
    }
    plan.hears_again(second, last);
    plan.hears_again(second + 400, next);
}

/// The beginning of two attacks: `third` reports `owner` as silent and hears it again. Then `voter`
/// finds `owner` silent too, and relies on that report. Returns the time in milliseconds at which
/// `voter` proposes to go on without it.
fn verdict_taken_back(plan: &mut Plan, gap: u64, roles: &[usize]) -> u64 {
    let owner = roles[0];
    let voter = roles[1];
    let third = roles[2];
    plan.at(0, Fault::Speak(owner));
    plan.at(1, Fault::Cut(vec![(owner, third)]));
    plan.at(gap, Fault::Speak(owner));
    plan.at(gap + 1, Fault::Cut(vec![(owner, voter)]));
    // D, and some time for slow clocks.
    let verdict = 168 + 2;
    plan.at(verdict, Fault::Cut(vec![(third, voter)]));
    plan.at(verdict, Fault::Mend(vec![(owner, third)]));
    plan.at(verdict, Fault::Speak(owner));
    plan.at(verdict + 1, Fault::Speak(third));
    let out = gap + verdict;
    plan.at(out + 1, Fault::Mend(vec![(third, voter)]));
    out
}

/// `third` hears `owner` again, and then receives the proposal of a view without it.
fn heard_again(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    verdict_taken_back(plan, random.between(8, 95), roles);
}

/// `voter` went on without `owner` and hears it again, just when `third` no longer does.
fn acked_from_outside(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let owner = roles[0];
    let voter = roles[1];
    let third = roles[2];
    let gap = random.between(45, 95);
    let out = verdict_taken_back(plan, gap, roles);
    plan.at(170 + 3, Fault::Cut(vec![(owner, third)]));
    plan.at(170 + 3, Fault::Cut(vec![(voter, third)]));
    plan.at(out + 2, Fault::Mend(vec![(owner, voter)]));
    plan.at(out + 2, Fault::Speak(owner));
    plan.at(out + 3, Fault::Speak(voter));
    plan.at(out + random.between(60, 95), Fault::Mend(vec![(voter, third)]));
}

/// `b` and `c` go on without `a`, as `e` has also reported it as silent. `a` outbids them and is
/// readmitted. `e`, which heard `a` in between, finds it silent again and relies on the old
/// reports.
fn taken_back_at_once(plan: &mut Plan, random: &mut Random) {
    // Ordered by name: a node that is outbid waits longer the later its name comes.
    let [a, b, c, d, e] = [0, 1, 2, 3, 4];
    plan.at(0, Fault::Speak(a));
    plan.at(1, Fault::Cut(vec![(a, e)]));
    let gap = random.between(25, 90);
    plan.at(gap, Fault::Speak(a));
    plan.at(gap + 1, Fault::Cut(vec![(a, b)]));
    plan.at(gap + 1, Fault::Cut(vec![(a, c)]));
    // `b` and `c` no longer hear `e` and rely on its last report, while `e` hears `a` again.
    plan.at(gap + 149, Fault::Cut(vec![(e, b)]));
    plan.at(gap + 149, Fault::Cut(vec![(e, c)]));
    plan.at(gap + 149, Fault::Mend(vec![(a, e)]));
    plan.at(gap + 150, Fault::Speak(a));
    plan.at(gap + 151, Fault::Cut(vec![(a, e)]));
    plan.at(gap + 151, Fault::Speak(e));
    // `b` and `c` have gone on.
    for (from, to) in [(e, b), (e, c), (a, b), (a, c)] {
        plan.at(gap + 171, Fault::Mend(vec![(from, to)]));
    }
    // `a` is about to outbid them.
    for from in [b, c, d] {
        plan.at(gap + random.between(215, 226), Fault::Cut(vec![(from, e)]));
    }
    plan.is_heard_again(gap + 500, a);
    plan.hears_again(gap + 500, e);
}

/// Only one node has the first change, and nobody hears it any more. The others begin and complete
/// the second one. The nodes that this one removed restart and meet the first node: one that
/// remembers the majority for the second change holds it to that.
fn two_changes(plan: &mut Plan, random: &mut Random, nodes: usize) {
    let all: Vec<usize> = (0..nodes).collect();
    // The first node by name proposes first.
    let first = 0;
    let kept = 1 + random.pick(nodes - 1);
    let rest: Vec<usize> = all.iter().copied().filter(|node| *node != kept).collect();
    let second = Fault::Declare {
        names: [kept].into(),
        by: plan.others(first).into_iter().collect(),
        within: 10,
    };
    let mut then: Vec<Fault> =
        plan.others(first).into_iter().map(|other| Fault::Cut(vec![(first, other)])).collect();
    then.extend(plan.others(first).into_iter().map(|other| Fault::Cut(vec![(other, first)])));
    then.push(second);
    plan.at(0, Fault::WhenItWrites { node: first, odd: true, then });
    plan.declare(0, &rest, all.clone(), 1);
    let apart = 5000 + random.below(2000);
    plan.mute(apart, kept);
    plan.deafen(apart, kept);
    plan.declare(apart, &all, 0..nodes, 10);
    for node in rest {
        plan.at(
            apart + 20,
            Fault::KillHost { node, down: Duration::from_millis(random.between(50, 300)) },
        );
        for other in plan.others(kept) {
            plan.at(apart + 20, Fault::Mend(vec![(node, other)]));
        }
    }
    plan.hears_again(apart + 8000, kept);
    plan.is_heard_again(apart + 8000, kept);
}

/// The voters shrink to `kept` alone. It is isolated at `apart`, the others restart `later`, and
/// all are declared again.
fn left_behind(plan: &mut Plan, random: &mut Random, kept: usize, apart: u64, later: u64) {
    let all: Vec<usize> = (0..plan.nodes).collect();
    plan.declare(0, &[kept], all.clone(), 50);
    plan.mute(apart, kept);
    plan.deafen(apart, kept);
    plan.declare(apart + 10, &all, all.clone(), 50);
    for node in plan.others(kept) {
        let down = Duration::from_millis(random.between(50, 300));
        plan.at(apart + later, Fault::KillHost { node, down });
    }
    plan.hears_again(apart + 8000, kept);
    plan.is_heard_again(apart + 8000, kept);
}

/// Three nodes vote, and then `kept` alone. `behind` misses the change, and `emptied` forgets it
/// with its disk. Together they are a majority of the three.
fn lost_disk(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let kept = roles[0];
    let behind = roles[1];
    let emptied = roles[2];
    let others: Vec<usize> = plan.others(kept);
    plan.declare(0, &roles[..3], 0..plan.nodes, 50);
    let missed = if plan.nodes == 3 { 0 } else { 8000 };
    plan.mute(missed, behind);
    plan.deafen(missed, behind);
    plan.declare(missed + 100, &[kept], 0..plan.nodes, 50);
    let apart = missed + random.between(3000, 6000);
    plan.mute(apart, kept);
    plan.deafen(apart, kept);
    plan.at(
        apart,
        Fault::Reinstall { node: emptied, down: Duration::from_millis(random.between(50, 500)) },
    );
    plan.declare(apart, &roles[..3], 0..plan.nodes, 50);
    for other in others {
        plan.at(apart + 1, Fault::Mend(vec![(behind, other)]));
        plan.at(apart + 1, Fault::Mend(vec![(other, behind)]));
    }
    plan.hears_again(apart + 8000, kept);
    plan.is_heard_again(apart + 8000, kept);
}

/// Of three voters, the first writes one change and the second another. The third may have written
/// that one too.
fn lost_vote(plan: &mut Plan, random: &mut Random) {
    let nodes = plan.nodes;
    let some = |random: &mut Random| -> BTreeSet<usize> {
        let kept = (0..nodes).filter(|node| *node != 2).nth(random.pick(nodes - 1));
        (0..nodes).filter(|_| random.below(2) == 0).chain(kept).collect()
    };
    plan.declare(0, &[0, 1, 2], 0..nodes, 50);
    let second = Fault::Declare { names: some(random), by: (1..nodes).collect(), within: 10 };
    let lost =
        vec![Fault::Reinstall { node: 2, down: Duration::from_millis(random.between(50, 500)) }];
    let lost = Fault::WhenItWrites { node: 1 + random.pick(2), odd: true, then: lost };
    let then = vec![Fault::Cut(links(nodes, |from, to| from == 0 || to == 0)), second, lost];
    plan.at(6000, Fault::WhenItWrites { node: 0, odd: true, then });
    plan.at(6000, Fault::Declare { names: some(random), by: (0..nodes).collect(), within: 1 });
    plan.at(random.between(6200, 7000), Fault::Mend(links(nodes, |_, _| true)));
    let mut at = random.between(8500, 11_000);
    for _ in 0..3 {
        let side = some(random);
        plan.at(
            at,
            Fault::Cut(links(nodes, |from, to| side.contains(&from) != side.contains(&to))),
        );
        plan.at(at, Fault::Declare { names: some(random), by: (0..nodes).collect(), within: 50 });
        plan.at(
            at + random.below(500),
            Fault::KillHost { node: random.pick(nodes), down: Duration::from_millis(200) },
        );
        at += random.between(1000, 6000);
        plan.at(at, Fault::Mend(links(nodes, |_, _| true)));
        at += random.below(3000);
    }
    plan.at(
        at,
        Fault::Declare { names: (0..nodes).collect(), by: (0..nodes).collect(), within: 50 },
    );
}

/// Four nodes join three and are a majority without them. The three do not hear the four complete
/// the change, and still count by the old voters while the four count by the new ones.
fn outgrown(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let old = &roles[..3];
    let new = &roles[3..7];
    plan.declare(0, old, 0..plan.nodes, 50);
    for new in new {
        let mute = old.iter().map(|old| Fault::Cut(vec![(*new, *old)])).collect();
        plan.at(8000, Fault::WhenItWrites { node: *new, odd: true, then: mute });
        let deaf = old.iter().map(|old| Fault::Cut(vec![(*old, *new)])).collect();
        plan.at(8000, Fault::WhenItWrites { node: *new, odd: false, then: deaf });
    }
    plan.declare(9000, &roles[..7], 0..plan.nodes, 50);
    let end = random.between(12_500, 15_000);
    for new in new {
        plan.hears_again(end, *new);
        plan.is_heard_again(end, *new);
    }
}

/// Four nodes join three and are a majority without them. Only one of the three still hears
/// `owner`, and it is the last to load the commit, which times the change.
fn lease_of_the_old_set(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    // The first node by name proposes first, and the owner would propose last.
    let mut roles = roles[..7].to_vec();
    roles.sort_unstable();
    let last = roles[1];
    let new = &roles[2..6];
    let owner = roles[6];
    plan.declare(0, &[roles[0], last, owner], 0..plan.nodes, 50);
    plan.at(8000, Fault::GitAway { node: last, on: true });
    plan.declare(9000, &roles, 0..plan.nodes, 50);
    // The change is complete before the others find the owner silent, while its lease by the old
    // voters would still be valid.
    let change = 13_000 + random.below(100);
    let cut = change + random.below(30);
    plan.at(change, Fault::GitAway { node: last, on: false });
    for other in new.iter().chain(&roles[..1]) {
        plan.at(cut, Fault::Cut(vec![(owner, *other)]));
        plan.at(change + 5000, Fault::Mend(vec![(owner, *other)]));
    }
}

/// The nodes that return are a majority of the voters that they remember, and of the declared
/// nodes.
fn formed_without(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let (left, lost) = roles.split_at((roles.len() - 1) / 2);
    // Time for the person, and for the scribe.
    let back = random.between(10_000, 12_000);
    for node in lost {
        let down = Duration::from_millis(back);
        let emptied = random.below(2) == 0;
        let node = *node;
        plan.at(
            0,
            if emptied { Fault::Reinstall { node, down } } else { Fault::KillHost { node, down } },
        );
        for other in left {
            plan.at(9_900, Fault::Cut(vec![(node, *other)]));
            plan.at(9_900, Fault::Cut(vec![(*other, node)]));
            plan.at(back + 15_000, Fault::Mend(vec![(node, *other)]));
            plan.at(back + 15_000, Fault::Mend(vec![(*other, node)]));
        }
    }
    plan.at(3_000, Fault::Form { node: left[0], names: left.iter().copied().collect() });
    if random.below(2) == 0 {
        return;
    }
    // Some links across the cut work for a moment, in which a new voter loses its daemon or its
    // disk.
    let across = links(plan.nodes, |from, to| left.contains(&from) != left.contains(&to));
    let mut at = back + random.between(3_000, 5_000);
    for round in 0..3 {
        let all = random.below(2) == 0;
        plan.at(
            at,
            Fault::Mend(across.iter().copied().filter(|_| all || random.below(2) == 0).collect()),
        );
        at += random.below(200);
        let node = left[random.pick(left.len())];
        let down = Duration::from_millis(random.between(20, 500));
        let loses_disk = round == 0 && left.len() > 1 && random.below(2) == 0;
        plan.at(
            at,
            if loses_disk {
                Fault::Reinstall { node, down }
            } else {
                Fault::KillProcess { node, down }
            },
        );
        at += random.between(30, if loses_disk { 2_500 } else { 100 });
        plan.at(at, Fault::Cut(across.clone()));
        at += random.between(500, 2_500);
    }
}

/// Two clusters serve until the cut ends. A commit may remove the majority, and a second operator
/// may form a cluster from it.
fn mistaken_form(plan: &mut Plan, random: &mut Random, roles: &[usize]) {
    let (left, lost) = roles.split_at(1 + random.pick((roles.len() - 1) / 2));
    plan.at(
        0,
        Fault::Cut(links(plan.nodes, |from, to| left.contains(&from) != left.contains(&to))),
    );
    let loses_power = random.below(4) > 0;
    let mended = random.between(9_000, 20_000);
    for node in lost.iter().copied() {
        plan.at(0, Fault::GitAway { node, on: true });
        if loses_power {
            plan.at(
                0,
                Fault::KillHost { node, down: Duration::from_millis(random.between(5_000, 8_000)) },
            );
        }
        plan.at(mended + random.below(8_000), Fault::GitAway { node, on: false });
    }
    plan.at(3_000, Fault::MistakenForm { node: left[0], names: left.iter().copied().collect() });
    if random.below(2) == 0 {
        plan.declare(4_500, left, left.iter().copied(), 300);
    }
    if random.below(3) == 0 {
        plan.at(
            8_500,
            Fault::MistakenForm { node: lost[0], names: lost.iter().copied().collect() },
        );
    }
    // The second time keeps the episode open, so that the checker sees the healed network before
    // any lasting fault.
    for at in [mended, mended + 8_000] {
        plan.at(at, Fault::Mend(links(plan.nodes, |_, _| true)));
    }
}

/// All nodes but `holder` forget their acknowledgements, while the lease of the holder goes on.
fn quick_restart(plan: &mut Plan, random: &mut Random, holder: usize) {
    let at = random.between(100, 200);
    plan.mute(at, holder);
    plan.deafen(at, holder);
    for node in plan.others(holder) {
        let down = Duration::from_millis(random.between(5, 30));
        plan.at(at + random.below(6), Fault::KillHost { node, down });
    }
    plan.hears_again(at + 1500, holder);
    plan.is_heard_again(at + 1500, holder);
}

/// The others find `holder` silent by the new timing, while its lease goes on by the old one. Some
/// have forgotten their acknowledgements.
fn other_pace(plan: &mut Plan, random: &mut Random, holder: usize) {
    let heartbeat = Duration::from_millis(random.between(20, 60));
    let by: BTreeSet<usize> = plan.others(holder).into_iter().collect();
    plan.at(0, Fault::GitAway { node: holder, on: true });
    plan.at(1, Fault::Pace { heartbeat, by, within: 5 });
    let cut = random.between(5, 300);
    plan.mute(cut, holder);
    plan.deafen(cut, holder);
    if random.below(2) == 0 {
        let node = plan.others(holder)[0];
        plan.at(
            cut + 1,
            Fault::KillHost { node, down: Duration::from_millis(random.between(5, 30)) },
        );
    }
    plan.at(cut + 1500, Fault::GitAway { node: holder, on: false });
    plan.is_heard_again(cut + 1500, holder);
    plan.hears_again(cut + 1500, holder);
}

/// The acknowledgements of the others are valid for longer than they wait after boot, if they
/// forget the max lease.
fn longer_pace(plan: &mut Plan, random: &mut Random, holder: usize) {
    let heartbeat = Duration::from_millis(random.between(2000, 4000));
    let others = plan.others(holder);
    others.iter().for_each(|node| plan.at(0, Fault::GitAway { node: *node, on: true }));
    plan.at(1, Fault::Pace { heartbeat, by: [holder].into(), within: 5 });
    let cut = random.between(100, 300);
    plan.mute(cut, holder);
    plan.deafen(cut, holder);
    for node in others {
        plan.at(cut + 8000, Fault::GitAway { node, on: false });
        plan.at(
            cut + 1,
            Fault::KillHost { node, down: Duration::from_millis(random.between(5, 30)) },
        );
    }
    plan.is_heard_again(cut + 8000, holder);
    plan.hears_again(cut + 8000, holder);
    // Back to the old heartbeat, as healing would take minutes by the long one.
    let all: Vec<usize> = (0..plan.nodes).collect();
    plan.declare(cut + 8001, &all, all.clone(), 50);
}

/// The last nodes to change no longer know of a long lease, nor does the one before them after its
/// restart. Their acknowledgements by the long lease would be valid for longer than they wait after
/// boot.
fn shorter_pace(plan: &mut Plan, random: &mut Random, holder: usize) {
    let mut others = plan.others(holder);
    let all: Vec<usize> = (0..plan.nodes).collect();
    plan.at(
        0,
        Fault::Pace {
            heartbeat: Duration::from_secs(5),
            by: all.iter().copied().collect(),
            within: 5,
        },
    );
    let change = random.between(8000, 13_000);
    plan.declare(change, &all, [holder], 1);
    let second = others.swap_remove(random.pick(others.len()));
    plan.declare(change + 50, &all, [second], 1);
    plan.declare(change + 100, &all, others.clone(), 1);
    let mut kill = |at: u64, node: usize| {
        plan.at(at, Fault::KillHost { node, down: Duration::from_millis(random.between(5, 30)) });
    };
    others.iter().for_each(|node| kill(change + 500, *node));
    let cut = change + 1500;
    kill(cut + 1, second);
    plan.mute(cut, holder);
    plan.deafen(cut, holder);
    plan.is_heard_again(cut + 8000, holder);
    plan.hears_again(cut + 8000, holder);
}

/// Half of the nodes form the cluster. Then the other half, which never heard them, is declared in
/// their place.
fn all_replaced(plan: &mut Plan, random: &mut Random) {
    let half = plan.nodes / 2;
    let (old, new): (Vec<usize>, Vec<usize>) = ((0..half).collect(), (half..plan.nodes).collect());
    plan.declare(0, &old, 0..plan.nodes, 50);
    for node in &new {
        plan.at(12_000, Fault::Reinstall { node: *node, down: Duration::from_millis(500) });
        for other in &old {
            plan.at(12_000, Fault::Cut(vec![(*node, *other)]));
            plan.at(12_000, Fault::Cut(vec![(*other, *node)]));
        }
    }
    let loaders = if random.below(2) == 0 { new.clone() } else { (0..plan.nodes).collect() };
    plan.declare(12_100, &new, loaders, 50);
    for node in &new {
        for other in &old {
            plan.at(25_000, Fault::Mend(vec![(*node, *other)]));
            plan.at(25_000, Fault::Mend(vec![(*other, *node)]));
        }
    }
    plan.declare(25_000, &new, 0..plan.nodes, 50);
}
