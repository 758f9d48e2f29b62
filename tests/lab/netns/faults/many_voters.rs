//! Measures a large cluster of real daemons: its cost at rest, a failover, and the removal of most
//! voters. `RENDEZVIP_NODES` sets the number of nodes, from 5 to 15; the default is five. More
//! nodes need a release build in `RENDEZVIP_BINARY`, as in `.ci/run many_voters`.

use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::in_a_lab;
use crate::support::privileges;
use crate::support::stages::{
    OUTAGE, PATIENCE, WEB, no_loss, resume_and_settle, settle, start_up, survived,
};

#[path = "../../../../bench/processes.rs"]
mod processes;

fn node_count() -> usize {
    let Ok(text) = std::env::var("RENDEZVIP_NODES") else { return 5 };
    let count = text.parse().ok().filter(|count| (5..=15).contains(count));
    count.expect("RENDEZVIP_NODES is a number from 5 to 15")
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn many_voters_fail_over_and_shrink() {
    in_a_lab(|| {
        if privileges::is_user_namespace() {
            return privileges::skip("the kernel denies real-time priority to the daemons");
        }
        let count = node_count();
        let names: Vec<String> = ('a'..).take(count).map(|it| format!("edge-{it}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut stage = Stage::new(&names, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        start_up(&mut stage);
        measure_rest(&stage, &names);
        measure_failover(&mut stage, &names);

        // Fifteen become thirteen, and then six, which are no majority of the thirteen.
        let before = count.min(13);
        if before < count {
            measure_shrinking(&mut stage, &names, before);
        }
        measure_shrinking(&mut stage, &names[..before], before / 2);
    });
}

fn measure_rest(stage: &Stage, names: &[&str]) {
    let daemons = names.iter().map(|name| stage.cluster.process(name).unwrap());
    let family: Vec<u32> = daemons.flat_map(processes::family).collect();
    let datagrams =
        || ["sent", "received"].map(|way| stage.total(&format!("rendezvip_datagrams_{way}_total")));
    // Each daemon would have to read the bystander's requests.
    stage.bystander.pause(true);
    std::thread::sleep(Duration::from_secs(5));
    let start = now();
    let [sent_before, received_before] = datagrams();
    let cpu_before = processes::ran(&family);
    std::thread::sleep(Duration::from_secs(10));
    let cpu_nanos = processes::ran(&family).saturating_sub(cpu_before);
    let node_millis = now().since(start).as_millis() as u64 * names.len() as u64;
    let [sent, received] = datagrams();
    stage.bystander.pause(false);
    println!(
        "measured: {} nodes at rest, per node and second: {} us of CPU, {} datagrams sent, {} received",
        names.len(),
        cpu_nanos / node_millis,
        (sent - sent_before) * 1_000 / node_millis,
        (received - received_before) * 1_000 / node_millis,
    );
}

fn measure_failover(stage: &mut Stage, names: &[&str]) {
    settle(stage);
    let victim = *names.iter().find(|name| !stage.vips_of(name).is_empty()).unwrap();
    let damage =
        stage.strike(victim, PATIENCE, |cluster| cluster.segment.power_off(victim)).unwrap();
    println!("measured: the death of a host cost {} ms", damage.outage.as_millis());
    survived(stage, &damage, OUTAGE);
    stage.cluster.segment.power_on(victim).unwrap();
    stage.cluster.start(victim).unwrap();
    resume_and_settle(stage);
}

/// One commit removes all but the first nodes, and the removed hosts then lose power. No probe
/// may be lost. The printed time includes each node's fetch, and the wait for the status.
fn measure_shrinking(stage: &mut Stage, names: &[&str], remaining: usize) {
    let (staying, leaving) = names.split_at(remaining);
    let paths: Vec<String> = leaving.iter().map(|name| format!("nodes/{name}.yaml")).collect();
    let deletions: Vec<(&str, &str)> = paths.iter().map(|path| (path.as_str(), "")).collect();
    stage.client.mark();
    let start = now();
    stage.push("Remove nodes", &deletions, staying[0]).unwrap();
    let status = stage.cluster.wait_status(staying[0], PATIENCE, |status| {
        status.settled_voters.as_ref().is_some_and(|it| it.voters.len() == remaining)
    });
    let took = now().since(start);
    assert!(status.is_some(), "the voters did not follow\n{}", stage.logs());
    for name in leaving {
        stage.cluster.segment.power_off(name).unwrap();
    }
    stage.watch();
    println!(
        "measured: {} voters became {remaining} within {} ms, and {} probes were lost",
        names.len(),
        took.as_millis(),
        stage.lost()
    );
    assert_eq!(stage.bystander.overlaps(start), [], "{}", stage.logs());
    assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    no_loss(stage);
}
