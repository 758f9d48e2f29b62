//! A bad cable: the port of one node loses frames for two minutes, in both directions, and then
//! works again.
//!
//! In: `cargo bench --bench cable [-- OPTION…]`, see [`USAGE`]. Out: for each loss, how soon others
//! had the VIPs, the part of the probes that clients lost after the first five seconds, and the
//! moves of each VIP. Not here: dead hosts (`side_by_side`).

mod lab;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::Mac;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_types::time::Instant;

use lab::step;

const USAGE: &str = "\
usage: cable [--losses LIST] [--seconds N]
  --losses LIST  in per cent, one after the other (10,30,50)
  --seconds N    duration of each (120)";

const NAMES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                    [10.99.0.100-10.99.0.105, \"fd99::100-fd99::102\"]\n";

/// Clients may lose probes for this long.
const GRACE: Duration = Duration::from_secs(5);

/// Time limit of the start, and of the return: the cable must be sound for two minutes, and
/// `failback` adds 10 s.
const PATIENCE: Duration = Duration::from_secs(180);

struct Options {
    losses: Vec<u8>,
    seconds: u64,
}

fn main() -> ExitCode {
    lab::main(USAGE, options, bench)
}

fn options(words: &[String]) -> Result<Options, String> {
    let mut options = Options { losses: vec![10, 30, 50], seconds: 120 };
    for pair in words.chunks(2) {
        let [word, value] = pair else { return Err(format!("{} needs a value", pair[0])) };
        let wrong = |_| format!("{word} needs numbers, not `{value}`");
        match word.as_str() {
            "--losses" => {
                options.losses =
                    value.split(',').map(str::parse).collect::<Result<_, _>>().map_err(wrong)?
            }
            "--seconds" => options.seconds = value.parse().map_err(wrong)?,
            _ => return Err(format!("unknown option {word}")),
        }
    }
    Ok(options)
}

fn bench(options: Options) -> Result<(), LabError> {
    println!(
        "loss | others had all VIPs after | probes lost in the first 5 s, later | moves of a VIP: away, in all"
    );
    options.losses.iter().try_for_each(|loss| measure(*loss, Duration::from_secs(options.seconds)))
}

/// The part of the probes for these VIPs that got no answer since the last mark, in per cent.
fn lost(stage: &Stage, vips: &BTreeMap<IpAddr, Mac>) -> f64 {
    let report = stage.client.report();
    let of_victim = || report.iter().filter(|(vip, _)| vips.contains_key(*vip)).map(|(_, one)| one);
    let sent: u64 = of_victim().map(|one| one.sent).sum();
    of_victim().map(|one| one.lost).sum::<u64>() as f64 * 100.0 / sent.max(1) as f64
}

/// The largest number of moves of one VIP.
fn moves(stage: &Stage, since: Instant) -> usize {
    let mut owners: BTreeMap<IpAddr, (Option<Mac>, usize)> = BTreeMap::new();
    for one in stage.bystander.claims(since) {
        let (last, moves) = owners.entry(one.claim.address).or_default();
        *moves +=
            usize::from(last.replace(one.claim.mac).is_some_and(|last| last != one.claim.mac));
    }
    owners.into_values().map(|(_, moves)| moves).max().unwrap_or_default()
}

fn measure(loss: u8, span: Duration) -> Result<(), LabError> {
    let failed = |what: &str, why: String| LabError::Step {
        what: what.to_owned(),
        source: std::io::Error::other(why),
    };
    let mut stage = Stage::new(&NAMES, Layout::default(), &[("pools/web.yaml", POOL)])?;
    stage.start_all()?;
    stage.settle(PATIENCE).map_err(|wrong| failed("serve all VIPs", wrong))?;
    let (victim, mac) = (NAMES[0], stage.mac(NAMES[0]));
    let had: BTreeMap<IpAddr, Mac> =
        stage.wanted().clone().into_iter().filter(|(_, owner)| *owner == mac).collect();
    stage.client.mark();
    let start = now();
    for direction in [Direction::In, Direction::Out] {
        step("lose frames", stage.cluster.segment.lose(victim, direction, Frames::All, loss))?;
    }
    let left = |who: &BTreeMap<IpAddr, Mac>| {
        had.keys().all(|vip| who.get(vip).is_some_and(|owner| *owner != mac))
    };
    let after = stage.bystander.wait(GRACE, left).map(|_| now().since(start));
    thread::sleep((start + GRACE).since(now()));
    let early = lost(&stage, &had);
    stage.client.mark();
    thread::sleep((start + span).since(now()));
    let (late, away) = (lost(&stage, &had), moves(&stage, start));
    step("repair the cable", stage.cluster.segment.heal())?;
    let wanted = stage.wanted().clone();
    let is_back = stage.bystander.wait(PATIENCE, |who| *who == wanted).is_some();
    let after = after.map_or_else(
        || "more than 5 s".to_owned(),
        |after| format!("{:.1} s", after.as_secs_f64()),
    );
    println!("{loss} % | {after} | {early:.1} %, {late:.2} % | {away}, {}", moves(&stage, start));
    if is_back { Ok(()) } else { Err(failed("get the VIPs back", stage.logs())) }
}
