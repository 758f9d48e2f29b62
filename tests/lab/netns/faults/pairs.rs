//! Two hosts: the git server breaks their tie, a second path carries their heartbeats, and the
//! gateway tells who is cut off.

use std::fs;
use std::time::Duration;

use rendezvip_lab::bystander::WINDOW;
use rendezvip_lab::connections::serve;
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::now;
use rendezvip_lab::repository::STATUS;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::server::Server as _;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::note::Reason;

use crate::handover::connections::{go_on, open};
use crate::in_a_lab;
use crate::support::stages::{
    PATIENCE, WEB, await_status, no_loss, no_loss_except, no_moves, one_owner, resume_and_settle,
    run, settle, start_up, taken_over, within,
};

const PAIR: [&str; 2] = ["edge-a", "edge-b"];
const TICKETS: &str = "rendezvip/status-ticket/lab";

fn with_git() -> Stage {
    let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
    let mut stage = Stage::new(&PAIR, layout, &[("pools/web.yaml", WEB)]).unwrap();
    start_up(&mut stage);
    armed(&mut stage);
    stage
}

/// Waits until a node's status says this about the tie-breaker.
#[track_caller]
fn says(stage: &mut Stage, name: &str, words: &str) {
    let has = |status: &Snapshot| status.tie().is_some_and(|tie| tie.sentence.contains(words));
    let found = stage.cluster.wait_status(name, PATIENCE, has);
    assert!(
        found.is_some(),
        "{:?}\n{}",
        stage.cluster.status(name).map(|it| it.tie()),
        stage.logs()
    );
}

#[track_caller]
fn armed(stage: &mut Stage) {
    PAIR.iter().for_each(|name| says(stage, name, "either node can take over, a push takes"));
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn either_host_of_a_pair_may_die() {
    in_a_lab(|| {
        let (stage, began) = (&mut with_git(), now());
        for [dead, survivor] in [PAIR, [PAIR[1], PAIR[0]]] {
            let damage =
                stage.strike(dead, PATIENCE, |cluster| cluster.segment.power_off(dead)).unwrap();
            taken_over(stage, &damage);
            no_loss_except(stage, &damage.vips);
            let ticket = stage.cluster.repository.tip(TICKETS).unwrap().to_string();
            let alone = format!("(commit {}); {dead} is down", &ticket[..12]);
            says(stage, survivor, &alone);
            let page = || {
                stage
                    .cluster
                    .repository
                    .files(STATUS)
                    .remove("status/SUMMARY.md")
                    .unwrap_or_default()
            };
            assert!(within(PATIENCE, || String::from_utf8_lossy(&page())
                .contains("has served alone since")));
            let metrics = || (stage.total("rendezvip_tie_won"), stage.total("rendezvip_tie_armed"));
            assert!(within(PATIENCE, || metrics() == (1, 0)), "{:?}", metrics());
            // It returns with an empty disk.
            fs::remove_dir_all(stage.cluster.segment.node(dead).disk().join("state")).unwrap();
            stage.cluster.segment.power_on(dead).unwrap();
            stage.cluster.start(dead).unwrap();
            resume_and_settle(stage);
            armed(stage);
        }
        let log = stage.cluster.repository.log(TICKETS).join("\n");
        assert!(
            log.contains("held by edge-b, as edge-a is unreachable")
                && log.contains("given back by edge-a"),
            "{log}"
        );
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn split_pair_has_one_owner() {
    in_a_lab(|| {
        let (stage, began) = (&mut with_git(), now());
        for deaf in [&PAIR[..1], &PAIR[1..], &PAIR] {
            for name in deaf {
                stage.cluster.segment.deafen(name, PAIR[usize::from(*name == PAIR[0])]).unwrap();
            }
            let (all, macs) = (stage.vips().len(), PAIR.map(|name| stage.mac(name)));
            let has_all =
                |mac: &_| stage.claimed().values().filter(|its| *its == mac).count() == all;
            assert!(within(PATIENCE, || macs.iter().any(has_all)), "{}", stage.logs());
            stage.watch();
            stage.cluster.segment.heal().unwrap();
            armed(stage);
            resume_and_settle(stage);
            // A move there and back within this time would look like two owners.
            std::thread::sleep(WINDOW);
        }
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn pair_needs_no_server_until_a_tie() {
    in_a_lab(|| {
        let (stage, began) = (&mut with_git(), now());
        stage.client.mark();
        stage.cluster.repository.before_each_push("echo no space left; false").unwrap();
        // The playbooks ask in this way.
        let refusal = stage
            .command("edge-a", &["may-stop", "--wait", "--timeout", "1s"])
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("edge-b cannot win the tie") && refusal.contains("--ignore NoQuorum"),
            "{refusal}"
        );
        says(stage, "edge-a", "no space left");
        says(stage, "edge-b", "no space left");
        let doctor = stage.cluster.ask("edge-b", &["doctor", "--for", "1s"]).unwrap();
        let doctor = String::from_utf8_lossy(&doctor.stdout);
        assert!(doctor.contains("RV0442: this node cannot take over from its peer"), "{doctor}");
        no_moves(stage, began);
        no_loss(stage);

        stage.cluster.repository.before_each_push("true").unwrap();
        armed(stage);
        stage.cluster.segment.power_off("edge-b").unwrap();
        says(stage, "edge-a", "edge-a has served alone");
        assert!(stage.client.answered(&stage.vips(), PATIENCE));
        let (bare, away) = (
            stage.cluster.repository.bare().to_owned(),
            stage.cluster.repository.bare().with_extension("away"),
        );
        fs::rename(&bare, away).unwrap();
        stage.client.mark();
        stage.command("edge-a", &["reconcile"]).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        no_loss(stage);
    });
}

/// Each push takes longer than the lease of other clusters.
#[test]
#[ignore = "long: takes about 25 s"]
fn pair_restarts_without_a_loss() {
    in_a_lab(|| {
        let stage = &mut with_git();
        stage.cluster.repository.before_each_push("sleep 0.4").unwrap();
        for (name, initial) in PAIR.into_iter().zip(*b"ab") {
            serve(stage.cluster.segment.node(name).host(), initial).unwrap();
        }
        let (began, connections) = (now(), open(stage));
        stage.client.mark();
        for name in PAIR {
            stage.command(name, &["may-stop", "--wait"]).unwrap();
            // The trials of both nodes collide, and the loser pushes again.
            await_status(stage, name, |status| {
                status.members.iter().all(|member| {
                    member.tie.as_ref().is_some_and(|tie| tie.push_millis >= Some(400))
                })
            });
            assert!(stage.cluster.stop_daemon(name).unwrap().success(), "{}", stage.logs());
            stage.watch();
            stage.cluster.start(name).unwrap();
            settle(stage);
            go_on(stage, name, &[&connections]);
            no_loss(stage);
        }
        // The last one to stop gives the ticket back, so the other one can start alone.
        PAIR.iter().for_each(|name| assert!(stage.cluster.stop_daemon(name).unwrap().success()));
        stage.cluster.start(PAIR[0]).unwrap();
        says(stage, PAIR[0], "edge-a has served alone");
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn pair_restarts_without_its_server() {
    in_a_lab(|| {
        let stage = &mut with_git();
        let began = now();
        let bare = stage.cluster.repository.bare().to_owned();
        fs::rename(&bare, bare.with_extension("away")).unwrap();
        stage.client.mark();
        for [leaver, survivor] in [PAIR, [PAIR[1], PAIR[0]]] {
            assert!(stage.cluster.stop_daemon(leaver).unwrap().success(), "{}", stage.logs());
            says(stage, survivor, &format!("it has the vote of {leaver}"));
            // Without the vote, the survivor's lease would end within this time.
            std::thread::sleep(Duration::from_secs(1));
            stage.cluster.start(leaver).unwrap();
            says(stage, survivor, &format!("{survivor} cannot take over"));
            resume_and_settle(stage);
            no_loss(stage);
        }
        one_owner(stage, began);
    });
}

/// The winner's state directory takes no write, as on a full disk. Later it loses power too, and
/// only the loser boots.
#[test]
#[ignore = "long: takes about 20 s"]
fn diskless_winner_is_awaited_on_the_branch() {
    in_a_lab(|| {
        let stage = &mut with_git();
        let winner = stage.cluster.segment.node("edge-b");
        let state = winner.disk().join("state");
        run(winner.host(), &format!("mount --bind -o ro {0} {0}", state.display()));
        stage.cluster.segment.power_off("edge-a").unwrap();
        says(stage, "edge-b", "edge-b has served alone");
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());

        stage.cluster.segment.power_off("edge-b").unwrap();
        stage.cluster.segment.power_on("edge-a").unwrap();
        stage.cluster.start("edge-a").unwrap();
        let page = || {
            let page = stage.cluster.repository.files(STATUS).remove("status/SUMMARY.md");
            String::from_utf8(page.unwrap_or_default()).unwrap()
        };
        let names_command = || page().contains("rendezvip form --nodes edge-a");
        assert!(within(PATIENCE * 2, names_command), "{}", page());
        println!("{}", page());
        assert!(page().starts_with("# lab: edge-a has no quorum"), "{}", page());
        assert_eq!(stage.total("rendezvip_tie_waiting"), 1);
    });
}

/// A pair whose default gateway is the client.
fn behind_a_gateway(layout: Layout, pool: &str) -> Stage {
    let mut stage = Stage::new(&PAIR, layout, &[("pools/web.yaml", pool)]).unwrap();
    stage
        .cluster
        .segment
        .nodes()
        .iter()
        .for_each(|node| _ = run(node.host(), "ip route add default via 10.99.0.240"));
    start_up(&mut stage);
    stage
}

/// The port of a node keeps its link and passes nothing.
fn block(stage: &mut Stage, name: &str) {
    for direction in [Direction::In, Direction::Out] {
        stage.cluster.segment.lose(name, direction, Frames::All, 100).unwrap();
    }
}

/// Waits until a node has a note about itself with this reason and these first words.
#[track_caller]
fn await_note(stage: &mut Stage, name: &str, reason: &Reason, words: &str) {
    await_status(stage, name, |status| {
        let own = status.members.iter().filter(|member| member.node == status.node);
        own.flat_map(|member| member.notes())
            .any(|note| note.reason == *reason && note.message.starts_with(words))
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn second_path_keeps_the_quorum() {
    in_a_lab(|| {
        let layout = Layout { gossip_network: true, second_path: true, ..Layout::default() };
        let (stage, began) = (&mut behind_a_gateway(layout, WEB), now());
        stage.client.mark();
        stage.cluster.segment.partition(&PAIR[..1], &PAIR[1..]).unwrap();
        await_note(stage, "edge-a", &Reason::PathDown, "does not hear edge-b at 10.99.0.11");
        no_moves(stage, began);
        no_loss(stage);

        block(stage, "edge-b");
        let mac = stage.mac("edge-a");
        assert!(within(PATIENCE, || stage.claimed().values().filter(|its| **its == mac).count()
            == stage.vips().len()));
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        await_note(stage, "edge-b", &Reason::PathDown, "reaches its peers only by");
        one_owner(stage, began);
    });
}

fn available() -> Stage {
    let layout = Layout { cluster: "  tieBreaker: gateway\n".to_owned(), ..Layout::default() };
    behind_a_gateway(layout, &WEB.replace("spec:\n", "spec:\n  partition: available\n"))
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn node_without_gateway_takes_no_vip() {
    in_a_lab(|| {
        let stage = &mut available();
        let own = stage.vips_of("edge-b");
        block(stage, "edge-b");
        await_note(stage, "edge-b", &Reason::NoGateway, "");
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        assert_eq!(stage.cluster.on_interface("edge-b", &stage.vips()).unwrap(), own);
    });
}

/// The other node takes over at once, and resets nothing.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn available_pair_keeps_connections_in_a_pause() {
    in_a_lab(|| {
        let stage = &mut available();
        for (name, initial) in PAIR.into_iter().zip(*b"ab") {
            serve(stage.cluster.segment.node(name).host(), initial).unwrap();
        }
        std::thread::sleep(Duration::from_secs(2));
        let connections = open(stage);
        stage.cluster.segment.pause("edge-a", Duration::from_millis(700)).unwrap();
        resume_and_settle(stage);
        assert!(
            within(PATIENCE, || connections.report().unanswered == 0),
            "{:?}",
            connections.report()
        );
        assert_eq!(connections.report().broken, 0, "{}", stage.logs());
    });
}
