//! Changes of the voters crossed, and a voter that could decide between them has lost its disk.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, Forming, Member, Says, View, ViewBody};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, VIPS, every, generation_of};

const PATIENCE: Duration = Duration::from_secs(30);

fn names(nodes: &[usize]) -> BTreeSet<NodeName> {
    nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect()
}

/// Three voters, by one of several numbers. The number decides which of two changes has the higher
/// short name.
fn three(edition: u64) -> Configuration {
    Configuration { number: edition * 2, ..Configuration::first(names(&[0, 1, 2])) }
}

/// Nodes without power that have these voters on their disks.
fn switched_off(disks: &[Option<Configuration>]) -> Lan {
    let mut lan = Lan::new_among(disks.len());
    for (node, disk) in disks.iter().enumerate() {
        lan.kill(node);
        disk.iter().for_each(|voters| lan.remembers(node, voters.clone()));
    }
    lan
}

/// These nodes boot, with a repository that declares the first `declared` nodes and has declared
/// others before.
fn boot(lan: &mut Lan, nodes: impl IntoIterator<Item = usize>, declared: usize) {
    let newest = generation_of(1, &MORE[..declared]);
    for node in nodes {
        lan.boot(node, &newest);
        lan.step(node, Event::MayForm(newest.names(), Forming::ByHand));
    }
}

fn cut_between(lan: &mut Lan, these: Range<usize>, those: Range<usize>) {
    for (one, other) in these.flat_map(|one| those.clone().map(move |other| (one, other))) {
        lan.cut(one, other);
        lan.cut(other, one);
    }
}

/// Found by the seeds 600802 and 501141 with 3 nodes.
#[test]
#[ignore = "long: repeats its story many times"]
fn cluster_goes_on_without_lost_vote() {
    let aims: [&[usize]; 6] = [&[0], &[1], &[0, 1], &[0, 1, 2], &[0, 3, 4], &[1, 2, 3, 4]];
    for (edition, (one, other)) in
        (0..).zip(aims.iter().flat_map(|one| aims.iter().map(move |other| (one, other))))
    {
        let old = three(edition);
        let [one, other] = [one, other].map(|aim| Some(old.towards(names(aim))));
        let disks = [one, other, None, Some(old.clone()), Some(old)];
        let mut lan = switched_off(&disks);
        boot(&mut lan, 0..5, 3);
        lan.run(PATIENCE);
        assert_eq!(lan.served(), VIPS, "{disks:?}: {:?}", lan.held);
    }
}

/// Makes a heartbeat report a view by these voters with these members, which have this epoch.
fn accepting(
    heartbeat: &mut Heartbeat,
    configuration: Configuration,
    members: &[usize],
    epoch: u64,
) {
    let member = Member { epoch, eligibility: heartbeat.eligibility };
    let members = names(members).into_iter().map(|name| (name, member)).collect();
    let view =
        View::new(ViewBody { number: 1, configuration, generation: Digest::default(), members });
    (heartbeat.accepted, heartbeat.views) = (Some(view.id()), vec![Arc::new(view)]);
}

/// While any of these holds, an old voter could still switch to another version, or renew a lease
/// by earlier voters.
#[test]
#[ignore = "long: repeats its story many times"]
fn busy_voters_skip_no_decision() {
    let cases: [(_, fn(&mut Heartbeat)); 6] = [
        ("its disk still writes", |it| {
            it.peers.iter_mut().for_each(|peer| peer.says -= Says::NEXT_WRITTEN)
        }),
        ("its reports are old", |it| it.peers.iter_mut().for_each(|peer| peer.counter = 1)),
        ("it does not hear the third", |it| it.peers.retain(|peer| peer.name.as_str() != MORE[2])),
        ("it is in a view by the old voters", |it| accepting(it, three(0), &[0, 1, 2], u64::MAX)),
        ("its view is unknown", |it| {
            accepting(it, three(0), &[], 1);
            it.views.clear();
        }),
        ("a member of its view may lag", |it| {
            accepting(it, three(0).towards(names(&[0, 1])), &[5], 1)
        }),
    ];
    for (case, edit) in cases {
        let [one, other] = [&[0, 1][..], &[0, 1, 2]].map(|aim| Some(three(0).towards(names(aim))));
        let mut lan = switched_off(&[one, other, None]);
        lan.edit = edit;
        boot(&mut lan, 0..3, 3);
        lan.run(PATIENCE);
        assert_eq!([lan.number(0), lan.number(1)], [1, 1], "{case}");
        lan.edit = |_| ();
        lan.run(PATIENCE);
        assert_eq!(lan.served(), VIPS, "{case}: {:?}", lan.held);
    }
}

/// The first node and the third have a view by one change, when the third loses its disk. The
/// second wrote another change.
#[test]
#[ignore = "long: repeats its story many times"]
fn view_by_lost_vote_stops_nobody() {
    for edition in 0..4 {
        for millis in (0..3_000).step_by(every(300)) {
            let old = three(edition);
            let [one, other] = [&[0, 1, 2][..], &[1]].map(|aim| Some(old.towards(names(aim))));
            let mut lan = switched_off(&[one.clone(), other, one]);
            boot(&mut lan, [0, 2], 3);
            lan.run(Duration::from_millis(millis));
            lan.kill(2);
            lan.wipe(2);
            boot(&mut lan, [2], 3);
            lan.run(Duration::from_secs(1));
            boot(&mut lan, [1], 3);
            lan.run(PATIENCE);
            assert_eq!(lan.served(), VIPS, "edition {edition}, after {millis} ms: {:?}", lan.held);
        }
    }
}

/// A node that serves `available` pools keeps its view by the old voters, although all members are
/// gone. Found by the seed 945000 with 5 nodes.
#[test]
fn outlived_view_blocks_no_decision() {
    let [one, other] = [&[0, 1][..], &[0, 1, 2]].map(|aim| Some(three(0).towards(names(aim))));
    let mut lan = switched_off(&[one, other, None]);
    lan.edit = |it| accepting(it, three(0), &[0, 1, 2], 1);
    boot(&mut lan, 0..3, 3);
    lan.run(PATIENCE);
    assert_eq!([lan.number(0), lan.number(1)], [3, 3]);
}

/// Two of five voters have written nothing, and keep their view by the old voters. The empty disk
/// may be in the majority of either change.
#[test]
#[ignore = "long: repeats its story many times"]
fn undecided_voters_choose_without_empty_disk() {
    for edition in 0..6 {
        let five = generation_of(edition, &MORE[..5]);
        let mut lan = Lan::formed_among(5, &five);
        let old = lan.voters(0).clone();
        (0..3).for_each(|node| lan.kill(node));
        lan.run(Duration::from_secs(edition.into()));
        lan.remembers(0, old.towards(names(&[1, 2, 3])));
        lan.remembers(1, old.towards(names(&[0, 2, 4])));
        lan.wipe(2);
        (0..3).for_each(|node| lan.boot(node, &five));
        lan.run(PATIENCE);
        assert_eq!(lan.served(), VIPS, "edition {edition}: {:?}", lan.held);
    }
}

/// The lost vote won. The next change has reached only its newcomers, which meet the sole new voter
/// behind a cut later.
#[test]
#[ignore = "long: repeats its story many times"]
fn later_change_revives_no_second_cluster() {
    for edition in 0..6 {
        let old = three(edition);
        let (won, lost) = (old.towards(names(&[3])), old.towards(names(&[1])));
        let later = won.completed().map(|it| it.towards(names(&[4, 5])));
        let mut lan =
            switched_off(&[Some(won.clone()), Some(lost), None, Some(won), later.clone(), later]);
        boot(&mut lan, 0..4, 3);
        lan.run(PATIENCE);
        assert_eq!(lan.served(), VIPS, "edition {edition}: {:?}", lan.held);
        cut_between(&mut lan, 0..3, 3..6);
        boot(&mut lan, 4..6, 3);
        let all = generation_of(2, &MORE);
        (3..6).for_each(|node| lan.step(node, Event::Loaded(all.clone())));
        lan.run(PATIENCE);
        assert_eq!(lan.served(), VIPS, "edition {edition}: {:?}", lan.held);
    }
}

/// The lost vote completed a change to two other nodes, which serve behind a cut.
#[test]
#[ignore = "long: repeats its story many times"]
fn unheard_successors_keep_vote_lost() {
    for edition in 0..6 {
        let old = three(edition);
        let (won, lost) = (old.towards(names(&[3, 4])), old.towards(names(&[0, 1, 2])));
        let mut lan =
            switched_off(&[Some(won.clone()), Some(lost), None, won.completed(), won.completed()]);
        cut_between(&mut lan, 0..3, 3..5);
        boot(&mut lan, 0..5, 5);
        lan.run(PATIENCE);
        assert_eq!(
            lan.held[3].len() + lan.held[4].len(),
            VIPS,
            "edition {edition}: {:?}",
            lan.held
        );
    }
}

/// The lost vote completed a change to the first node alone. That node is cut off while it still
/// writes the result.
#[test]
#[ignore = "long: repeats its story many times"]
fn slow_disk_keeps_vote_lost() {
    for edition in 0..6 {
        let old = three(edition);
        let (won, lost) = (old.towards(names(&[0])), old.towards(names(&[1, 2, 3])));
        let mut lan = switched_off(&[Some(won.clone()), Some(lost), Some(won), Some(old)]);
        boot(&mut lan, [0, 2], 1);
        lan.run(Duration::from_secs(1));
        lan.fill_disk(0, true);
        lan.run(Duration::from_secs(10));
        lan.kill(2);
        lan.wipe(2);
        boot(&mut lan, [2], 4);
        lan.run(Duration::from_secs(1));
        boot(&mut lan, [1, 3], 4);
        lan.run(PATIENCE);
        assert_eq!(lan.served(), 0, "edition {edition}: {:?}", lan.held);
        lan.isolate(0);
        lan.fill_disk(0, false);
        lan.run(PATIENCE);
        assert_eq!(lan.held[0].len(), VIPS, "edition {edition}: {:?}", lan.held);
    }
}

/// The lost disk was the only voter after one of the changes, and may have handed the cluster on to
/// any node.
#[test]
fn lost_successor_needs_a_person() {
    let old = three(0);
    let [one, other] = [&[2][..], &[0, 1, 2]].map(|aim| Some(old.towards(names(aim))));
    let mut lan = switched_off(&[one, other, None]);
    boot(&mut lan, 0..3, 3);
    lan.run(PATIENCE);
    assert_eq!(lan.served(), 0, "{:?}", lan.held);
    lan.step(0, Event::Form(names(&[0, 1, 2])));
    lan.run(PATIENCE);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}
