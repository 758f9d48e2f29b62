//! Two nodes with `tieBreaker: git`: either takes over from the other, and ordinary life needs no
//! operator.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{AgentReport, Event};
use rendezvip_engine::may_stop::Outlook;
use rendezvip_lease::Rule;
use rendezvip_manifest::desired::TieBreaker;
use rendezvip_membership::ticket::News;
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{Faults, Options, Tickets, run};
use rendezvip_status::Snapshot;
use rendezvip_status::capacity::StopReason;
use rendezvip_status::files::{Files, render};
use rendezvip_status::scribe::{Scribe, Written};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

use crate::lan::{CHECKED, Lan, NAMES, VIPS, generation_where, generation_with, nginx};
use crate::sweep::sample;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn declaring(edition: u32, names: &[&str]) -> Arc<Generation> {
    generation_where(edition, names, CHECKED, |text| {
        text.replace("{name: lab}\n", "{name: lab}\nspec: {tieBreaker: git}\n")
    })
}

pub(crate) fn both() -> Arc<Generation> {
    declaring(1, &NAMES[..2])
}

/// A pair whose pushes take so many milliseconds.
fn pair_with(push: u64) -> Lan {
    let mut lan = Lan::serving_among(2, &both());
    lan.forge.takes = ms(push);
    for node in 0..2 {
        lan.step(node, Event::Ticket(Box::new(News::Try)));
        lan.run(ms(4_000));
    }
    assert!(is_armed(&lan), "{}", sentence(&lan, 0));
    lan
}

pub(crate) fn pair() -> Lan {
    pair_with(140)
}

fn status(lan: &Lan, node: usize) -> Snapshot {
    lan.report(node).snapshot(WallTime::default(), Vec::new())
}

pub(crate) fn sentence(lan: &Lan, node: usize) -> String {
    status(lan, node).tie().map(|tie| tie.sentence).unwrap_or_default()
}

fn is_armed(lan: &Lan) -> bool {
    let is_free =
        lan.forge.tickets.written.last().is_some_and(|(_, ticket)| ticket.claimant().is_none());
    is_free && (0..2).all(|node| status(lan, node).tie().is_some_and(|tie| tie.is_armed))
}

/// The time until this node serves all VIPs. Its own never stop.
pub(crate) fn takeover(lan: &mut Lan, node: usize) -> Duration {
    let own = lan.held[node].clone();
    let took = (0..5_000).find(|_| {
        lan.run(ms(1));
        assert!(
            lan.held[node].is_superset(&own) && lan.answers() >= own.len(),
            "its own VIPs stopped"
        );
        lan.held[node].len() == VIPS
    });
    ms(took.unwrap_or_else(|| panic!("{}", lan.ready(node))))
}

/// The first node no longer hears the second, whose claim does not reach the server.
fn let_first_node_win(lan: &mut Lan) {
    lan.forge.away.insert(1);
    lan.cut(1, 0);
    takeover(lan, 0);
    lan.forge.away.clear();
}

/// Both nodes run again, and either could take over.
pub(crate) fn recovers(lan: &mut Lan) {
    lan.run(ms(8_000));
    assert!(is_armed(lan) && lan.answers() == VIPS, "{} {:?}", sentence(lan, 0), lan.held);
}

/// Stops the daemon as planned.
pub(crate) fn stop(lan: &mut Lan, node: usize) {
    lan.step(node, Event::Leave);
    assert!((0..600).any(|_| (lan.run(ms(10)), !lan.is_up(node)).1), "it does not stop");
}

#[test]
fn either_node_takes_over() {
    for (push, limit) in sample([(140, 1_000), (1_000, 2_500)]) {
        for (dead, phase) in (0..2).flat_map(|dead| [0, 33, 67, 99].map(|phase| (dead, phase))) {
            let mut lan = pair_with(push);
            assert_eq!(
                sentence(&lan, 0),
                format!("either node can take over, a push takes {push} ms")
            );
            lan.run(ms(phase));
            lan.kill(dead);
            let took = takeover(&mut lan, 1 - dead);
            assert!(took <= ms(limit), "{took:?} with pushes of {push} ms");
            let (said, survivor) = (sentence(&lan, 1 - dead), NAMES[1 - dead]);
            assert!(said.starts_with(&format!("{survivor} has served alone since ")), "{said}");
            lan.gap = Duration::ZERO;
            lan.boot(dead, &both());
            recovers(&mut lan);
            assert!(lan.gap < ms(2), "{:?}", lan.gap);
        }
    }
}

#[test]
fn broken_link_leaves_one_owner() {
    for cuts in [&[(0, 1)][..], &[(1, 0)], &[(0, 1), (1, 0)]] {
        let mut lan = pair();
        let winner = usize::from(lan.held[1].len() > lan.held[0].len());
        cuts.iter().for_each(|(from, to)| lan.cut(*from, *to));
        assert!(takeover(&mut lan, winner) <= ms(1_000));
        lan.run(ms(30_000));
        assert_eq!((lan.held[winner].len(), lan.answers()), (VIPS, VIPS));
        let loser = lan.ready(1 - winner);
        assert!(
            loser.contains(&format!("{} has won the tie", NAMES[winner])) || cuts.len() == 1,
            "{loser}"
        );
        lan.join(0);
        recovers(&mut lan);
    }
}

/// The one that hears its peer wins if the other reaches nobody.
#[test]
fn deaf_node_is_left_out() {
    let mut lan = pair();
    lan.cut(0, 1);
    lan.forge.away.insert(1);
    assert!(takeover(&mut lan, 0) <= ms(1_500));
}

#[test]
fn node_with_failing_check_asks_late() {
    let mut lan = pair();
    let larger = usize::from(lan.held[1].len() > lan.held[0].len());
    lan.isolate(0);
    lan.step(larger, nginx(false));
    takeover(&mut lan, 1 - larger);
}

#[test]
fn winner_without_link_gives_up() {
    let mut lan = pair();
    let_first_node_win(&mut lan);
    lan.isolate(0);
    lan.interface(0, false);
    lan.run(ms(5_000));
    assert_eq!(lan.held[1].len(), VIPS);
}

#[test]
fn server_that_is_down_changes_nothing() {
    let mut lan = pair();
    let (starts, requests) = (lan.starts, lan.forge.requests);
    lan.forge.away = [0, 1].into();
    // A pair at rest reads the ticket every two minutes.
    lan.run(ms(180_000));
    assert_eq!((lan.starts, lan.gap), (starts, Duration::ZERO));
    assert!(lan.forge.requests - requests < 30, "{}", lan.forge.requests - requests);
    assert!(
        sentence(&lan, 0).starts_with("edge-a cannot take over: no connection"),
        "{}",
        sentence(&lan, 0)
    );
    let reasons = |lan: &Lan| -> Vec<StopReason> {
        let found = Outlook::new(&status(lan, 0), Some(&both().desired), |_| Vec::new()).obstacles;
        found
            .into_iter()
            .map(|it| it.reason)
            .filter(|reason| *reason != StopReason::NoSuccessor)
            .collect()
    };
    assert_eq!(reasons(&lan), [StopReason::NoQuorum]);
    lan.forge.away.clear();
    lan.run(ms(11_000));
    assert_eq!(reasons(&lan), []);

    lan.kill(1);
    takeover(&mut lan, 0);
    (lan.forge.away, lan.gap) = ([0, 1].into(), Duration::ZERO);
    lan.run(ms(60_000));
    lan.boot(1, &both());
    lan.run(ms(10_000));
    assert_eq!((lan.answers(), lan.gap), (VIPS, Duration::ZERO));
}

#[test]
fn pause_within_the_lease_moves_nothing() {
    let mut lan = pair();
    let starts = lan.starts;
    for (node, pause) in [(0, 100), (1, 300), (0, 550)] {
        lan.pause(node, ms(pause));
        recovers(&mut lan);
    }
    assert_eq!(lan.starts, starts);
}

/// It wakes before its lapse, and at once proposes a view that leaves it the VIPs which the winner
/// has announced (seed 100534).
#[test]
fn woken_node_announces_again() {
    let mut lan = pair();
    lan.pause(0, ms(1_900));
    let took = takeover(&mut lan, 1);
    lan.run(ms(1_890) - took);
    lan.step(1, nginx(false));
    lan.run(ms(2_000));
    assert_eq!(lan.held[0].len(), VIPS);
    assert!(lan.announcers.values().all(|node| *node == 0), "{:?}", lan.announcers);
}

#[test]
fn restarts_in_any_order_need_nobody() {
    for (push, first, second) in sample([(140, 0, 1), (140, 1, 0), (1_000, 0, 0), (1_000, 1, 1)]) {
        let mut lan = pair_with(push);
        for node in [first, 1 - first] {
            stop(&mut lan, node);
            lan.run(ms(3_000));
            lan.boot(node, &both());
            recovers(&mut lan);
        }
        assert!(lan.gap < ms(2), "{:?}", lan.gap);
        stop(&mut lan, first);
        stop(&mut lan, 1 - first);
        lan.boot(second, &both());
        lan.run(ms(6_000));
        assert_eq!(lan.held[second].len(), VIPS, "{}", lan.ready(second));
        lan.boot(1 - second, &both());
        recovers(&mut lan);
    }
}

#[test]
fn either_node_returns_after_a_power_failure() {
    for first in 0..2 {
        let mut lan = pair();
        (0..2).for_each(|node| lan.kill(node));
        lan.run(ms(5_000));
        lan.boot(first, &both());
        lan.run(ms(4_000));
        assert_eq!(lan.held[first].len(), VIPS);
        lan.gap = Duration::ZERO;
        lan.wipe(1 - first);
        lan.boot(1 - first, &both());
        recovers(&mut lan);
        assert!(lan.gap < ms(2), "the reinstalled host cost {:?}", lan.gap);
    }
}

/// The second node has won and crashed, and the first one has booted.
fn without_the_winner() -> Lan {
    let mut lan = pair();
    lan.kill(0);
    takeover(&mut lan, 1);
    lan.kill(1);
    lan.boot(0, &both());
    lan.run(ms(30_000));
    assert_eq!(lan.answers(), 0);
    lan
}

/// The loser still has the old view when it acknowledges one heartbeat. If that ended the win, it
/// would win next and stop all VIPs.
#[test]
fn one_acknowledgement_ends_no_win() {
    for (without, stays) in [(None, true), (Some(Rule::WinLastsUntilSettled), false)] {
        let mut lan = pair_with(20);
        (0..2).for_each(|node| lan.kill(node));
        without.into_iter().for_each(|rule| lan.remove_rule(0, rule));
        (0..2).for_each(|node| lan.boot(node, &both()));
        recovers(&mut lan);
        lan.forge.away.insert(1);
        lan.isolate(0);
        takeover(&mut lan, 0);
        lan.run(ms(400));
        lan.join(0);
        let heartbeat = lan.catch_heartbeat(0);
        lan.cut(0, 1);
        lan.step(1, heartbeat);
        lan.run(ms(30));
        lan.forge.away.clear();
        lan.step(1, Event::Ticket(Box::new(News::Try)));
        assert_eq!((0..2_000).all(|_| (lan.run(ms(1)), lan.held[0].len() == VIPS).1), stays);
    }
}

#[test]
fn crashed_winner_is_awaited() {
    let mut lan = without_the_winner();
    assert!(lan.ready(0).ends_with("run `rendezvip form --nodes edge-a`"), "{}", lan.ready(0));
    lan.isolate(1);
    lan.boot(1, &both());
    lan.run(ms(4_000));
    assert_eq!(lan.held[1].len(), VIPS);
}

/// A stall of the peer makes a node claim the ticket. If that node dies before it has freed the
/// ticket, the peer cannot tell its death from a cut. That risk ends soon after the stall.
#[test]
fn death_just_after_a_stall_is_awaited() {
    for (delay, served) in [(400, 0), (2_000, VIPS)] {
        let mut lan = pair();
        lan.pause(1, ms(400));
        lan.run(ms(delay));
        lan.kill(0);
        lan.run(ms(25_000));
        assert_eq!(lan.answers(), served, "{}", lan.ready(1));
        let names_the_remedy = lan.ready(1).ends_with("run `rendezvip form --nodes edge-b`");
        assert_eq!(names_the_remedy, served == 0, "{}", lan.ready(1));
    }
}

/// The number of answers after an operator formed the cluster, and the former winner booted behind
/// a cut.
fn answers_after_form(without: Option<Rule>) -> usize {
    let mut lan = without_the_winner();
    lan.step(0, Event::Form([NAMES[0].parse().unwrap()].into()));
    lan.run(ms(3_000));
    lan.may_overlap = true;
    without.into_iter().for_each(|rule| lan.remove_rule(1, rule));
    lan.isolate(1);
    lan.boot(1, &both());
    lan.run(ms(6_000));
    let answers = lan.answers();
    lan.join(1);
    lan.run(ms(8_000));
    without.is_none().then(|| recovers(&mut lan));
    answers
}

#[test]
fn form_takes_the_ticket() {
    assert_eq!(answers_after_form(None), VIPS);
    assert_eq!(answers_after_form(Some(Rule::TicketNamesVoters)), VIPS * 2);
}

/// The commit for the remaining node has no tie-breaker, and the former winner boots with its old
/// one.
#[test]
fn form_takes_an_undeclared_ticket() {
    let mut lan = without_the_winner();
    lan.kill(0);
    lan.boot(0, &generation_with(2, &NAMES[..1], CHECKED));
    lan.step(0, Event::Form([NAMES[0].parse().unwrap()].into()));
    lan.run(ms(3_000));
    lan.isolate(1);
    lan.boot(1, &both());
    lan.run(ms(6_000));
    assert_eq!((lan.held[0].len(), lan.answers()), (VIPS, VIPS));
}

#[test]
fn removed_peer_costs_no_restart() {
    let (mut lan, single) = (pair(), generation_with(2, &NAMES[..1], CHECKED));
    lan.kill(1);
    takeover(&mut lan, 0);
    lan.load(&single);
    lan.run(ms(3_000));
    assert!(lan.ready(0).ends_with("run `rendezvip form --nodes edge-a`"), "{}", lan.ready(0));
    stop(&mut lan, 0);
    lan.boot(0, &single);
    lan.run(ms(4_000));
    assert_eq!(lan.answers(), VIPS);
}

#[test]
fn renamed_pair_is_armed_at_once() {
    let mut lan = pair();
    let rename =
        |text: &str| text.replace("{name: lab}\n", "{name: prod}\nspec: {tieBreaker: git}\n");
    lan.load(&generation_where(2, &NAMES[..2], CHECKED, rename));
    lan.run(ms(1_000));
    lan.kill(0);
    takeover(&mut lan, 1);
}

#[test]
fn busy_pair_stops_pushing() {
    let mut lan = pair();
    let (starts, before) = (lan.starts, lan.forge.tickets.written.len());
    lan.stutter(1, ms(1_930), ms(330));
    lan.run(ms(120_000));
    let pushes = lan.forge.tickets.written.len() - before;
    assert!(pushes <= 12 && lan.starts == starts, "{pushes} pushes");
}

/// Each request for the ticket is one login, and so is each check of the status branch
/// (`tests/agent/git/footprint.rs`).
#[test]
#[ignore = "long: repeats its story many times"]
fn idle_pair_makes_few_logins() {
    let mut lan = pair();
    let before = lan.forge.requests;
    // One hour contains a trial push of each node.
    lan.run(Duration::from_secs(3_600));
    let for_the_ticket = (lan.forge.requests - before) * 24;
    assert!(is_armed(&lan), "{}", sentence(&lan, 0));

    let mut scribe = Scribe::new(1);
    scribe.observe(Instant::ZERO, &status(&lan, 0), true);
    // Each trial may change the measured time, which causes another check.
    let mut for_the_status = 48;
    for second in 0..86_400 {
        let now = Instant::ZERO + Duration::from_secs(second);
        if scribe.poll(now) {
            scribe.done(now, Written::Unchanged);
            for_the_status += 1;
        }
    }
    println!("logins a day: {for_the_ticket} for the ticket, {for_the_status} for the status");
    assert!(for_the_ticket + for_the_status <= 3_000);
}

#[test]
fn varying_push_time_causes_no_commit() {
    let mut lan = pair();
    lan.run(ms(30_000));
    let written = render(&status(&lan, 0), &Files::new());
    for (push, is_commit) in [(400, false), (60, false), (900, false), (2_000, true)] {
        lan.forge.takes = ms(push);
        lan.step(0, Event::Ticket(Box::new(News::Try)));
        lan.run(ms(15_000));
        assert!(sentence(&lan, 0).ends_with(&format!("takes {push} ms")), "{}", sentence(&lan, 0));
        assert_eq!(render(&status(&lan, 0), &written) != written, is_commit, "{push} ms");
    }
}

/// Two winners after a restore of the server end only by these reads.
#[test]
fn winner_and_claimant_read_every_ten_seconds() {
    let mut with_winner = pair();
    let before = with_winner.forge.requests;
    with_winner.kill(1);
    takeover(&mut with_winner, 0);
    assert_eq!(with_winner.forge.requests - before, 1, "a takeover needs one login");
    for mut lan in [with_winner, without_the_winner()] {
        lan.run(ms(150_000));
        for _ in 0..15 {
            let before = lan.forge.requests;
            lan.run(ms(10_000) + lan.forge.takes);
            assert_eq!(lan.forge.requests - before, 1);
        }
    }
}

#[test]
fn failed_poll_disarms_an_idle_pair() {
    let mut lan = pair();
    lan.forge.away = [0].into();
    let notes = vec![Note::new(Reason::Stalled, "no connection")];
    lan.step(0, Event::AgentReport(Box::new(AgentReport { notes, ..AgentReport::default() })));
    lan.run(ms(1_000));
    assert!(
        sentence(&lan, 1).starts_with("edge-a cannot take over: no connection"),
        "{}",
        sentence(&lan, 1)
    );
}

#[test]
fn slow_server_disarms() {
    let mut lan = pair();
    lan.forge.takes = ms(9_000);
    lan.step(0, Event::Ticket(Box::new(News::Try)));
    lan.run(ms(1_600));
    assert!(
        sentence(&lan, 0).ends_with("edge-b cannot take over: the git server is slow to answer"),
        "{}",
        sentence(&lan, 0)
    );
}

#[test]
fn pair_grows_and_shrinks() {
    let mut lan = Lan::formed_among(3, &both());
    for (edition, names) in [(2, &NAMES[..]), (3, &NAMES[..2])] {
        lan.load(&declaring(edition, names));
        lan.run(ms(12_000));
        assert_eq!(lan.voters(0).current.len(), names.len());
    }
    assert!(is_armed(&lan) && lan.gap < ms(2), "{} {:?}", sentence(&lan, 0), lan.gap);
    lan.kill(0);
    takeover(&mut lan, 1);
}

#[test]
fn restored_server_gets_the_claim_again() {
    let mut lan = pair();
    let_first_node_win(&mut lan);
    lan.isolate(0);
    lan.run(ms(2_000));
    lan.forge.tickets.written.pop();
    lan.kill(1);
    lan.boot(1, &both());
    lan.run(ms(12_000));
    assert_eq!(lan.forge.tickets.written.last().unwrap().1.claimant().unwrap().as_str(), NAMES[0]);
    lan.join(0);
    recovers(&mut lan);
}

/// The server loses a claim that the other node never saw.
#[test]
fn replaced_winner_stops() {
    for (without, answers) in [(None, VIPS), (Some(Rule::WinnerKeepsReading), VIPS * 2)] {
        let mut lan = pair();
        (0..2).for_each(|node| lan.kill(node));
        without.into_iter().for_each(|rule| lan.remove_rule(0, rule));
        lan.boot(0, &both());
        lan.run(ms(3_500));
        lan.forge.tickets.written.pop();
        lan.may_overlap = true;
        lan.isolate(1);
        lan.boot(1, &both());
        lan.run(ms(4_000));
        assert_eq!(lan.answers(), VIPS * 2, "the stated limit");
        lan.run(ms(7_000));
        assert_eq!(lan.answers(), answers);
    }
}

#[test]
fn two_repositories_arm_one_node() {
    for copy in [Tickets::default(), pair().forge.tickets] {
        let mut lan = pair();
        lan.forge.other = Some(copy);
        (0..2).for_each(|node| lan.step(node, Event::Ticket(Box::new(News::Try))));
        lan.run(ms(30_000));
        assert!(
            sentence(&lan, 0).starts_with("edge-b cannot take over: its repository lacks"),
            "{}",
            sentence(&lan, 0)
        );
        lan.isolate(0);
        lan.kill(1);
        lan.boot(1, &both());
        lan.run(ms(20_000));
        assert_eq!((lan.held[0].len(), lan.answers()), (VIPS, VIPS));
    }
}

#[test]
fn server_behind_own_vip_is_named() {
    let mut lan = pair();
    for (address, words) in
        [([10, 99, 1, 3], "a VIP of this cluster"), ([10, 99, 0, 11], "an address of edge-b")]
    {
        lan.step(0, Event::Ticket(Box::new(News::Way([address.into()].into()))));
        lan.run(ms(300));
        assert!(
            sentence(&lan, 1).starts_with("edge-a cannot take over")
                && sentence(&lan, 1).ends_with(words)
        );
    }
}

fn simulated(faults: Faults, seed: u64, without: &[Rule]) -> Options {
    let (span, tie_breaker, without) =
        (Duration::from_secs(600), Some(TieBreaker::Git), without.to_vec());
    Options {
        nodes: 2,
        seed,
        span,
        faults,
        tie_breaker,
        without,
        stop_at_violation: true,
        ..Options::default()
    }
}

#[test]
fn pair_keeps_one_owner() {
    let (mut runs, mut wins) = (0, 0);
    for seed in sample(1..=4) {
        let report = run(&simulated(Faults::All, seed, &[]));
        assert!(report.is_clean(), "seed {seed}: {:?}", report.findings());
        runs += 1;
        wins += report.wins;
    }
    assert!(wins > 5 * runs, "{wins} wins in {runs} runs");
}

/// The winner ignores a peer that does not hear it, so it never learns that the loser served an
/// `available` pool alone. Neighbours may follow the loser until it is clean in a view, so the
/// winner announces again then.
#[test]
fn winner_outspeaks_a_returned_peer() {
    let pool = CHECKED.replace("health:", "partition: available, prefer: [edge-a], health:");
    let with_git =
        |text: &str| text.replace("{name: lab}\n", "{name: lab}\nspec: {tieBreaker: git}\n");
    let mut lan = Lan::formed_among(2, &generation_where(1, &NAMES[..2], &pool, with_git));
    lan.forge.away.insert(1);
    lan.isolate(0);
    lan.run(ms(20_000));
    assert!(lan.report(0).tie.unwrap().won_with.is_some());
    assert_eq!(lan.report(1).held_alone.len(), VIPS);

    // The loser hears the winner first, so its next heartbeat no longer says that it is alone.
    lan.mend(0, 1);
    lan.run(ms(500));
    lan.join(0);
    for _ in 0..3_000 {
        lan.announcers.clear();
        lan.run(ms(1));
        if lan.report(1).lease {
            break;
        }
    }
    assert!(lan.report(1).lease, "the loser is back in a view");
    lan.run(ms(100));
    assert_eq!(lan.announcers.into_values().collect::<Vec<_>>(), [0; VIPS]);
}

#[test]
fn planned_stops_keep_connections() {
    let report = run(&Options { available: Some(0), ..simulated(Faults::Leaves, 1, &[]) });
    assert!(report.is_clean() && report.wins == report.episodes, "{report:?}");
}

const PROXY: &str = "10.99.0.100";
const DATABASE: &str = "10.99.0.101";

/// A pair whose first node owns an available pool and a single-instance pool.
fn pair_with_both_kinds() -> Lan {
    let pools = format!(
        "kind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{addresses: [{PROXY}, 10.99.0.102-10.99.0.{}], prefer: [edge-a], partition: available}}\n\
         ---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\n\
         spec: {{addresses: [{DATABASE}], prefer: [edge-a], singleInstance: true}}\n",
        99 + VIPS
    );
    let with_git =
        |text: &str| text.replace("{name: lab}\n", "{name: lab}\nspec: {tieBreaker: git}\n");
    let mut lan = Lan::formed_among(2, &generation_where(1, &NAMES[..2], &pools, with_git));
    lan.run(ms(15_000));
    assert!(is_armed(&lan) && holds(&lan, 0, PROXY) && holds(&lan, 0, DATABASE), "{:?}", lan.held);
    lan
}

fn holds(lan: &Lan, node: usize, vip: &str) -> bool {
    lan.held[node].iter().any(|held| held.to_string() == vip)
}

#[test]
fn only_single_instance_pool_needs_git() {
    for has_git in [true, false] {
        let mut lan = pair_with_both_kinds();
        if !has_git {
            lan.forge.away.extend([0, 1]);
        }
        lan.kill(0);
        let took = (0..5_000).find(|_| {
            lan.run(ms(1));
            holds(&lan, 1, PROXY)
        });
        println!("git: {has_git}, the available pool moved after {took:?} ms");
        assert!(took.is_some_and(|millis| millis < 180));
        assert!(!holds(&lan, 1, DATABASE), "the owner may be merely paused");
        lan.run(ms(4_000));
        assert!(holds(&lan, 1, PROXY));
        assert_eq!(holds(&lan, 1, DATABASE), has_git);
    }
}

#[test]
fn cut_splits_only_the_available_pool() {
    let mut lan = pair_with_both_kinds();
    lan.isolate(0);
    for _ in 0..10_000 {
        lan.run(ms(1));
        assert!(!(holds(&lan, 0, DATABASE) && holds(&lan, 1, DATABASE)));
    }
    assert!(holds(&lan, 0, DATABASE) || holds(&lan, 1, DATABASE));
    assert!(holds(&lan, 0, PROXY) && holds(&lan, 1, PROXY));
}
