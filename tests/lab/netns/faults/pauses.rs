//! A whole host pauses, or the switch does, for less than the patience.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rendezvip_lab::connections::serve;
use rendezvip_lab::namespace::ROOT;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::history::record::Level;
use rendezvip_status::history::{Kind, Timeline};

use crate::handover::connections::{open, pool};
use crate::in_a_lab;
use crate::support::repeats::in_time;
use crate::support::stages::{NODES, PATIENCE, moves, no_moves, one_owner, settle, stage, within};

const DATABASE: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec: {addresses: [10.99.0.110], \
                        prefer: [edge-a], failback: manual, handover: {linger: 0s}}\n";

fn history(stage: &Stage) -> Timeline {
    serde_json::from_str(&stage.command("edge-b", &["history", "--format", "json"]).unwrap())
        .unwrap()
}

/// The successor takes the ordinary pool and resets nothing. The database stays, and no hook hears
/// of the pause.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn paused_host_loses_nothing() {
    in_a_lab(|| {
        let (hook, released) =
            (Path::new(ROOT).join("released"), Path::new(ROOT).join("released.log"));
        crate::executable::write(
            &hook,
            format!("#!/bin/sh\necho \"$@\" >> {}\n", released.display()),
        );
        let layout = Layout {
            agent: format!("hooks: {{released: [{}]}}\n", hook.display()),
            ..Layout::default()
        };
        let stage = &mut stage(
            layout,
            &[("pools/web.yaml", &pool("interface", "")), ("pools/db.yaml", DATABASE)],
        );
        for (name, initial) in NODES.into_iter().zip(*b"abc") {
            serve(stage.cluster.segment.node(name).host(), initial).unwrap();
        }
        // A node may return at once only if it was steady before.
        std::thread::sleep(Duration::from_secs(2));
        let (connections, start) = (open(stage), now());
        stage.cluster.segment.pause("edge-a", Duration::from_secs(1)).unwrap();
        let is_pause =
            |timeline: &Timeline| timeline.events.iter().any(|event| event.kind == Kind::Paused);
        assert!(
            within(PATIENCE, || is_pause(&history(stage))),
            "{:#?}\n{}",
            history(stage),
            stage.logs()
        );
        settle(stage);
        let moved: Vec<String> = moves(stage, start).keys().map(ToString::to_string).collect();
        in_time!(start, moved == ["10.99.0.104", "fd99::100"], "{moved:?}\n{}", stage.logs());

        std::thread::sleep(Duration::from_secs(2));
        let hiccup = now();
        stage.cluster.segment.hiccup(Duration::from_millis(700)).unwrap();
        // Peers would record a death by now.
        std::thread::sleep(Duration::from_millis(4_500));
        no_moves(stage, hiccup);
        one_owner(stage, start);
        assert!(
            within(PATIENCE, || connections.report().unanswered == 0),
            "{:?}",
            connections.report()
        );
        assert_eq!(connections.report().broken, 0, "{}", stage.logs());
        let events = history(stage).events;
        in_time!(start, events.iter().all(|event| event.level == Level::Notice), "{events:#?}");
        let pause = events.iter().find(|event| {
            event.message.starts_with("edge-a paused for ") && event.lasted_ms > Some(900)
        });
        assert!(pause.is_some(), "{events:#?}");
        assert!(stage.total("rendezvip_pauses_total") >= 4);
        let released = fs::read_to_string(released).unwrap();
        in_time!(
            start,
            released.contains("10.99.0.104") && !released.contains("10.99.0.110"),
            "{released}"
        );
    });
}
