//! Commits rename, merge and split pools and change their rules, while checks fail and one node is
//! late with the commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::IfAllFail;
use rendezvip_placement::generation::Generation;
use rendezvip_types::vip::Vip;

use crate::lan::{CHECKED, Lan, NAMES, VIPS, every, generation, generation_with, nginx};

const SECOND: Duration = Duration::from_secs(1);

fn declare<'a>(
    edition: u32,
    pools: impl IntoIterator<Item = (&'a str, String)>,
) -> Arc<Generation> {
    let document =
        |(name, spec)| format!("kind: VipPool\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n");
    let documents: Vec<String> = pools.into_iter().map(document).collect();
    generation_with(edition, &NAMES, &documents.join("---\napiVersion: rendezvip/v1\n"))
}

/// Runs for this number of seconds. False as soon as the views run away.
fn stays_calm(lan: &mut Lan, seconds: u32) -> bool {
    let first = lan.view(0);
    (0..seconds * 20).all(|_| {
        lan.run(SECOND / 20);
        lan.view(0) < first + 100
    })
}

/// edge-c returns with a commit that the others lack, as during `rollout hold`. It adds a check
/// that fails there.
#[test]
fn pending_check_moves_nothing() {
    let mut lan = Lan::serving(&generation(1));
    let before = lan.held.clone();
    lan.kill(2);
    lan.run(SECOND * 5);
    lan.starts = 0;
    lan.boot(2, &generation(1));
    lan.step(2, nginx(false));
    lan.step(2, Event::Loaded(generation_with(2, &NAMES, CHECKED)));
    assert!(stays_calm(&mut lan, 20));
    assert_eq!((&lan.held, lan.starts), (&before, before[2].len()), "only the failback");
}

/// The check of two pools fails everywhere. A commit merges them, and edge-a cannot fetch it.
#[test]
fn pending_merge_drops_no_pool() {
    let pool = |addresses: &str, node: &str| {
        format!("addresses: [{addresses}], health: [nginx], prefer: [{node}]")
    };
    let apart = declare(
        1,
        [
            ("p", pool("10.99.1.1-10.99.1.4", "edge-a")),
            ("q", pool("10.99.1.5-10.99.1.9", "edge-b")),
        ],
    );
    let mut lan = Lan::formed_among(3, &apart);
    (0..3).for_each(|node| lan.step(node, nginx(false)));
    lan.run(SECOND * 5);
    (lan.gap, lan.starts) = (Duration::ZERO, 0);
    let merged = declare(2, [("q", pool("10.99.1.1-10.99.1.9", "edge-b"))]);
    (1..3).for_each(|node| lan.step(node, Event::Loaded(merged.clone())));
    assert!(stays_calm(&mut lan, 50));
    assert_eq!((lan.served(), lan.starts), (VIPS, 0));
    // After a minute edge-a leaves, and hands its VIPs over.
    assert!(stays_calm(&mut lan, 20));
    assert!(
        lan.runs(1) == "edition 2" && lan.gap < SECOND / 100,
        "{}, a gap of {:?}",
        lan.runs(1),
        lan.gap
    );
}

#[test]
fn renamed_pool_stays_damped() {
    let named =
        |edition, name| declare(edition, [(name, "addresses: [10.99.1.1-10.99.1.9]".to_owned())]);
    let mut lan = Lan::serving(&named(1, "web"));
    for _ in 0..2 {
        lan.kill(2);
        lan.run(SECOND);
        lan.boot(2, &named(1, "web"));
        lan.run(SECOND * 15);
    }
    lan.starts = 0;
    lan.load(&named(2, "www"));
    lan.run(SECOND * 30);
    assert_eq!((lan.runs(2), lan.starts), ("edition 2", 0));
}

/// The numbers of `SplitMix64`.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())].clone()
    }
}

#[derive(Debug, Clone, Default)]
struct Pool {
    vips: Vec<usize>,
    health: Vec<&'static str>,
    rules: BTreeMap<&'static str, &'static str>,
}

impl Pool {
    fn spec(&self) -> String {
        let vips: Vec<String> = self.vips.iter().map(|vip| format!("10.99.1.{vip}")).collect();
        let mut fields = vec![format!("addresses: [{}]", vips.join(", "))];
        fields.extend(
            (!self.health.is_empty()).then(|| format!("health: [{}]", self.health.join(", "))),
        );
        fields.extend(self.rules.iter().map(|(key, value)| format!("{key}: {value}")));
        fields.join(", ")
    }

    fn change_rule(&mut self, random: &mut Random) {
        match random.below(7) {
            0 | 1 => {
                self.health =
                    random.pick(&[vec![], vec!["x"], vec!["x"], vec!["y"], vec!["x", "y"]])
            }
            2 | 3 => {
                _ = self
                    .rules
                    .insert("ifAllFail", random.pick(&["keep", "release", "takeOver", "takeOver"]))
            }
            4 => _ = self.rules.insert("together", random.pick(&["true", "true", "false"])),
            5 => {
                _ = self.rules.insert("failback", random.pick(&["manual", "manual", "{after: 1s}"]))
            }
            _ => {
                _ = self
                    .rules
                    .insert("prefer", random.pick(&["[edge-a]", "[edge-b]", "[edge-c, edge-a]"]))
            }
        }
        if self.health.is_empty() {
            self.rules.remove("ifAllFail");
        }
    }
}

/// A cluster, and what a random story has done to it.
struct Story {
    lan: Lan,
    random: Random,
    pools: BTreeMap<&'static str, Pool>,
    edition: u32,
    /// The node that lacks the newest commit.
    late: Option<usize>,
    drained: Option<usize>,
    failing: Vec<(usize, &'static str)>,
}

/// A step's guarantee beyond the rules of the pools.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Nothing,
    /// No node leaves, so `ifAllFail: keep` loses no VIP.
    Kept,
    /// No VIP moves.
    Still,
}

impl Story {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let pools = [("p", vec![1, 2, 3]), ("q", vec![4, 5, 6])].map(|(name, vips)| {
            let rules = [("failback", "{after: 1s}")].into();
            let mut pool = Pool { vips, health: vec![random.pick(&["x", "y"])], rules };
            (0..random.below(4)).for_each(|_| pool.change_rule(&mut random));
            (name, pool)
        });
        let (lan, pools, failing) = (Lan::new(), pools.into(), Vec::new());
        let mut story = Self { lan, random, pools, edition: 1, late: None, drained: None, failing };
        let first = story.commit();
        (0..3).for_each(|node| story.lan.step(node, Event::MayForm(first.names(), Forming::All)));
        story.lan.load(&first);
        story.lan.run(SECOND * 3);
        story
    }

    fn commit(&self) -> Arc<Generation> {
        declare(self.edition, self.pools.iter().map(|(name, pool)| (*name, pool.spec())))
    }

    fn check(&mut self, node: usize, check: &'static str, passes: bool) {
        self.failing.retain(|failing| *failing != (node, check));
        self.failing.extend((!passes).then_some((node, check)));
        self.lan.step(node, Event::Check { check: check.parse().unwrap(), passes });
    }

    /// Changes the pools. True if no VIP has a reason to move.
    fn change(&mut self) -> bool {
        let (random, pools) = (&mut self.random, &mut self.pools);
        let names: Vec<&str> = pools.keys().copied().collect();
        let (one, other) = (random.pick(&names), random.pick(&names));
        let free = ["p", "q", "r", "s"].into_iter().find(|name| !pools.contains_key(name));
        let mut pool = pools.remove(one).unwrap();
        match (random.below(7), free) {
            (0, Some(free)) => {
                // The name of a pool with `together` decides its owner.
                let stays = pool.rules.get("together") != Some(&"true");
                pools.insert(free, pool);
                return stays;
            }
            (1, Some(free)) if pool.vips.len() > 1 => {
                let vips = pool.vips.split_off(pool.vips.len() / 2);
                pools.insert(free, Pool { vips, ..pool.clone() });
            }
            (2, _) if one != other => pool.vips.extend(pools.remove(other).unwrap().vips),
            (3, _) if one != other && pool.vips.len() > 1 => {
                pools.get_mut(other).unwrap().vips.push(pool.vips.remove(0))
            }
            _ => pool.change_rule(random),
        }
        pools.insert(one, pool);
        false
    }

    fn step(&mut self) -> (String, Promise) {
        let (node, check) = (self.random.below(3), self.random.pick(&["x", "y"]));
        match (self.random.below(10), self.late) {
            (0..=2, None) => {
                let stays = self.change();
                self.edition += 1;
                self.late = (self.random.below(4) > 0).then_some(node);
                for node in (0..3).filter(|node| Some(*node) != self.late) {
                    self.lan.step(node, Event::Loaded(self.commit()));
                    self.lan.run(Duration::from_millis(self.random.below(150) as u64));
                }
                let promise =
                    if stays || self.late.is_some() { Promise::Still } else { Promise::Kept };
                (format!("commit, late {:?}: {:?}", self.late, self.pools), promise)
            }
            (0 | 1, Some(late)) => {
                self.late = None;
                self.lan.step(late, Event::Loaded(self.commit()));
                ("the late node loads it".to_owned(), Promise::Kept)
            }
            (2, Some(_)) | (3..=5, _) => {
                let passes = self.failing.contains(&(node, check));
                self.check(node, check, passes);
                (format!("{check} on {node} passes: {passes}"), Promise::Kept)
            }
            (6 | 7, _) => {
                let apart = Duration::from_millis(self.random.pick(&[0, 0, 300]));
                for at in 0..3 {
                    self.check((node + at) % 3, check, false);
                    self.lan.run(apart);
                }
                (format!("{check} fails everywhere from {node} on, {apart:?} apart"), Promise::Kept)
            }
            (8, _) => {
                let drained = self.drained.take();
                self.drained = drained.is_none().then_some(node);
                self.lan.step(
                    drained.unwrap_or(node),
                    if drained.is_some() { Event::Resume } else { Event::Drain },
                );
                (format!("drained: {:?}", self.drained), Promise::Kept)
            }
            _ => {
                self.lan.isolate(node);
                self.lan.run(Duration::from_millis(300));
                self.lan.join(node);
                // The commit comes into force without the late node, which needs it to return.
                if self.late.take_if(|late| *late == node).is_some() {
                    self.lan.step(node, Event::Loaded(self.commit()));
                }
                (format!("{node} is cut off for a moment"), Promise::Nothing)
            }
        }
    }

    /// The owners that contradict the commit in force.
    fn judge(&self, must_stay_served: &[Vip]) -> Option<String> {
        let owner = |vip: &Vip| self.lan.held.iter().position(|held| held.contains(vip));
        for (name, pool) in &self.lan.report(0).generation?.desired.pools {
            let fails = |node: usize| {
                pool.health.iter().any(|check| self.failing.contains(&(node, check.as_str())))
            };
            let healthy: Vec<usize> =
                (0..3).filter(|node| self.drained != Some(*node) && !fails(*node)).collect();
            for vip in &pool.addresses {
                let wrong = match (owner(vip), healthy.is_empty(), pool.if_all_fail) {
                    (one, ..) if pool.together && one != owner(&pool.addresses[0]) => {
                        "apart despite together"
                    }
                    (None, false, _) => "unserved beside a healthy node",
                    (Some(owner), false, _) if !healthy.contains(&owner) => {
                        "on a failing node beside a healthy one"
                    }
                    (Some(_), true, IfAllFail::Release) => "served despite release",
                    (None, true, IfAllFail::TakeOver) => "unserved despite takeOver",
                    (None, true, IfAllFail::Keep) if must_stay_served.contains(vip) => {
                        "dropped despite keep"
                    }
                    _ => continue,
                };
                return Some(format!("{vip} of {name} is {wrong}"));
            }
        }
        None
    }
}

/// After each step the cluster has time to calm down. Then the owners must be those that
/// docs/repository.md promises.
#[test]
#[ignore = "long: repeats its story many times"]
fn random_stories_keep_the_promises() {
    for seed in (0..600).step_by(every(20)) {
        let mut story = Story::new(seed);
        let mut log = vec![format!("seed {seed}: {:?}", story.pools)];
        for _ in 0..7 {
            let mut served: Vec<Vip> = story.lan.held.iter().flatten().copied().collect();
            story.lan.starts = 0;
            let (step, promise) = story.step();
            let is_calm = stays_calm(&mut story.lan, 4);
            log.push(format!("{step} => {:?}, {} starts", story.lan.held, story.lan.starts));
            served.retain(|_| promise >= Promise::Kept);
            let most = if promise == Promise::Still { 0 } else { 24 };
            let wrong = story
                .judge(&served)
                .or((story.lan.starts > most).then(|| "too many moves".to_owned()));
            assert!(is_calm && wrong.is_none(), "calm: {is_calm}, {wrong:?}\n{}", log.join("\n"));
        }
    }
}
