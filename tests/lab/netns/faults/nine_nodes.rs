//! Nine nodes, which send heartbeats by multicast: one datagram for all.

use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::in_a_lab;
use crate::support::privileges;
use crate::support::stages::{OUTAGE, PATIENCE, WEB, start_up, survived};

const NINE: [&str; 9] =
    ["edge-a", "edge-b", "edge-c", "edge-d", "edge-e", "edge-f", "edge-g", "edge-h", "edge-i"];

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn nine_nodes_use_multicast_heartbeats() {
    in_a_lab(|| {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        if privileges::is_user_namespace() && cpus < NINE.len() {
            return privileges::skip(
                "the kernel denies real-time priority, which nine daemons need on fewer than nine CPUs",
            );
        }
        let mut stage = Stage::new(&NINE, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        start_up(&mut stage);
        // Unicast would take eighty datagrams per second and node. A busy machine sends some more,
        // to ask for late ones.
        std::thread::sleep(Duration::from_secs(3));
        let (start, sent) = (now(), stage.total("rendezvip_datagrams_sent_total"));
        std::thread::sleep(Duration::from_secs(5));
        let sent = stage.total("rendezvip_datagrams_sent_total") - sent;
        let rate = sent * 1_000_000 / now().since(start).as_micros() as u64 / NINE.len() as u64;
        assert!((15..60).contains(&rate), "{rate} datagrams a second and node\n{}", stage.logs());

        let victim = NINE.into_iter().find(|name| !stage.vips_of(name).is_empty()).unwrap();
        // After a stall, a node rightly chooses a failover time that can exceed the limit.
        for member in stage.cluster.status(victim).unwrap().members {
            eprintln!("before {victim} dies, {} has {:?}", member.node, member.failover);
        }
        let damage =
            stage.strike(victim, PATIENCE, |cluster| cluster.segment.power_off(victim)).unwrap();
        survived(&mut stage, &damage, OUTAGE);
    });
}
