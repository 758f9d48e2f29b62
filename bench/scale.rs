//! Scale: ten thousand VIPs, the time from a commit to the network, plans, and a VIP that all
//! nodes serve.
//!
//! In: `cargo bench --bench scale [-- OPTION…]`, see [`USAGE`]. Out: a line per measurement, and
//! their part of the report.
//! Not here: comparisons with other software (`side_by_side`), the report (`report`).

mod flows;
mod lab;
mod limits;
mod month;
mod plans;
mod plot;
mod processes;
mod report;
mod results;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use rendezvip_agent::disk::state::State;
use rendezvip_agent::system::clock;
use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::link::Mac;
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::{LabError, now};
use rendezvip_manifest::addresses::MAX_VIPS;
use rendezvip_manifest::check::MAX_DECLARED;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::Snapshot;
use rendezvip_types::time::Instant;

use lab::step;
use limits::Sizes;
use processes::{family, ran};
use results::{Book, Row};

const USAGE: &str = "\
usage: scale [--rounds N] [--parts LIST] [--beside FILE]... [--out FOLDER] [--keep] [--vips N] [--pools N] [--nodes N] [--heartbeat MS] [--rate N]
  --rounds N    rounds of cold start and death (3); of everything short, three times as many
  --parts LIST  of many,vips,checks,nodes,history,commit,plan,sites,flows,report; default: all (report alone measures nothing)
  --beside FILE another build, which takes turns with this one in `many`; its figures are only printed
  --out FOLDER  writes the page and the measurements there (`docs`, seen from the workspace); else to stdout
  --keep        adds to the measurements that are there
  --vips N      VIPs of `vips` (65536)
  --pools N     pools of `checks`, each with a check (2000)
  --nodes N     nodes of `nodes` (32)
  --heartbeat MS  the heartbeat of these three parts (1000; for `checks`, the default)
  --rate N      `announce.rate` of `vips`, in frames a second (50000)";

const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// VIPs of `many` and `plan`.
const MANY: usize = 10_000;

/// Time limit of every measurement.
const PATIENCE: Duration = Duration::from_secs(60);

struct Options {
    rounds: usize,
    parts: String,
    beside: Vec<PathBuf>,
    out: Option<PathBuf>,
    keep: bool,
    sizes: Sizes,
}

fn main() -> ExitCode {
    lab::main(USAGE, options, bench)
}

fn options(words: &[String]) -> Result<Options, String> {
    let mut options = Options {
        rounds: 3,
        parts: "many,vips,checks,nodes,history,commit,plan,sites,flows".to_owned(),
        beside: Vec::new(),
        out: None,
        keep: false,
        sizes: Sizes {
            vips: MAX_VIPS,
            pools: MAX_DECLARED,
            nodes: 32,
            heartbeat: None,
            rate: limits::RATE,
        },
    };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
        let number = |text: &String| {
            text.parse()
                .map(NonZeroUsize::get)
                .map_err(|_| format!("{word} needs a number above 0"))
        };
        match word.as_str() {
            "--rounds" => options.rounds = number(value()?)?,
            "--vips" => options.sizes.vips = number(value()?)?,
            "--pools" => options.sizes.pools = number(value()?)?,
            "--nodes" => options.sizes.nodes = number(value()?)?,
            "--heartbeat" => {
                options.sizes.heartbeat = Some(Duration::from_millis(number(value()?)? as u64))
            }
            "--rate" => options.sizes.rate = number(value()?)?,
            "--parts" => options.parts.clone_from(value()?),
            "--out" => options.out = Some(results::folder(value()?)),
            "--beside" => options.beside.push(value()?.into()),
            "--keep" => options.keep = true,
            _ => return Err(format!("unknown option {word}")),
        }
    }
    Ok(options)
}

fn bench(options: Options) -> Result<(), LabError> {
    let has = |part: &str| options.parts.split(',').any(|one| one == part);
    let mut book =
        options.out.as_deref().map_or_else(Book::default, |out| Book::read(out, report::SCALE));
    if !has("report") {
        if !options.keep {
            step("begin the book", book.forget(|row| row.case != report::SOAK))?;
        }
        step("write the book", book.machine())?;
        for round in 1..=options.rounds {
            if has("many") {
                many(&mut book, round, Path::new(BINARY))?;
                options
                    .beside
                    .iter()
                    .try_for_each(|program| many(&mut Book::default(), round, program))?;
            }
            if has("vips") {
                limits::vips(&mut book, &options.sizes, round)?;
            }
            if has("checks") {
                limits::checks(&mut book, &options.sizes, round)?;
            }
            if has("nodes") {
                limits::nodes(&mut book, &options.sizes, round)?;
            }
        }
        if has("history") {
            history(&mut book, options.rounds * 3)?;
        }
        for (directory, case) in
            [(true, "commit to wire, directory"), (false, "commit to wire, git")]
        {
            if has("commit") {
                commit(&mut book, directory, case, options.rounds * 3)?;
            }
        }
        if has("plan") {
            plans::large(&mut book, options.rounds * 3)?;
        }
        if has("sites") {
            plans::sites(&mut book, options.rounds * 3)?;
        }
        if has("flows") {
            flows::measure(&mut book, options.rounds)?;
        }
    }
    step("write the page", report::write(options.out.as_deref(), &book))?;
    step("finish all rounds", book.check_finished())
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn add(book: &mut Book, row: Row) -> Result<(), LabError> {
    step("write a measurement", book.add(row))
}

fn vip(number: usize) -> IpAddr {
    let first = Ipv4Addr::new(10, 99, 32, 0).to_bits();
    Ipv4Addr::from_bits(first + u32::try_from(number).unwrap_or_default()).into()
}

fn pool(name: &str, first: usize, count: usize) -> String {
    let last = vip(first + count - 1);
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n  \
         activeActive: true\n  addresses: [\"{}-{last}\"]\n  failback: manual\n",
        vip(first)
    )
}

/// A cluster with one pool, on which no daemon runs yet.
fn cluster(layout: Layout, vips: usize) -> Result<Cluster, LabError> {
    let cluster = Cluster::new(&NODES, layout)?;
    let mut files = cluster.base_manifests();
    files.push(("pools/web.yaml".to_owned(), pool("web", 0, vips)));
    let files: Vec<(&str, &str)> =
        files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    cluster.repository.push("The VIPs", &files)?;
    Ok(cluster)
}

/// The first claim of each VIP since `since` by any host except `but`.
fn firsts(
    bystander: &Bystander,
    since: Instant,
    but: Option<Mac>,
) -> BTreeMap<IpAddr, (Instant, Mac)> {
    let mut firsts = BTreeMap::new();
    for one in bystander.claims(since) {
        if Some(one.claim.mac) != but {
            firsts.entry(one.claim.address).or_insert((one.at, one.claim.mac));
        }
    }
    firsts
}

/// Waits until any host except `but` has claimed each of `vips` since `since`. Returns the time of
/// the last first claim.
///
/// The kernel's queues between the hosts of a lab may lose announcements, and so does the socket of
/// a bystander without root. Once hardly any more arrive, it asks for the missing VIPs, and the
/// answers count.
fn all_claimed(
    bystander: &Bystander,
    vips: &BTreeSet<IpAddr>,
    since: Instant,
    but: Option<Mac>,
) -> Option<Instant> {
    const QUIET: Duration = Duration::from_secs(1);
    const AT_ONCE: usize = 200;
    // The number of missing VIPs at the end of the latest burst, and its time.
    let mut last = (vips.len(), now());
    let (mut missing, mut read_until) = (vips.clone(), since);
    while now().since(since) < PATIENCE {
        for one in bystander.claims(read_until) {
            read_until = one.at;
            if Some(one.claim.mac) != but
                && missing.remove(&one.claim.address)
                && missing.is_empty()
            {
                return Some(one.at);
            }
        }
        if last.0 - missing.len() > AT_ONCE {
            last = (missing.len(), now());
        } else if missing.len() < vips.len() / 2 && now().since(last.1) > QUIET {
            bystander.ask(missing.iter().copied().take(AT_ONCE));
            last.0 = missing.len();
        }
        thread::sleep(Duration::from_millis(20));
    }
    None
}

/// Ten thousand VIPs: cold start, memory, processor time, frames of an idle cluster, death of a
/// node.
fn many(book: &mut Book, round: usize, program: &Path) -> Result<(), LabError> {
    /// Time after which the daemons are idle.
    const CALM: Duration = Duration::from_secs(10);
    const OVER: Duration = Duration::from_secs(20);
    let build = program.file_name().unwrap_or_default().to_string_lossy();
    let row = |case: &str| Row::new(&build, case, MANY, "IPv4", round);
    let mut cluster = cluster(Layout::default(), MANY)?;
    NODES.iter().for_each(|name| cluster.install(name, program));
    let bystander = Bystander::start(
        cluster.segment.bystander(),
        "eth0",
        cluster.segment.bystander_addresses(),
    )?;
    let vips: BTreeSet<IpAddr> = (0..MANY).map(vip).collect();
    // The bystander only listens, because questions would load the starting nodes.
    bystander.pause(true);
    bystander.watch(&vips);
    let start = now();
    for name in NODES {
        cluster.start(name)?;
    }
    let Some(last) = all_claimed(&bystander, &vips, start, None) else {
        let claimed = u64::try_from(firsts(&bystander, start, None).len()).unwrap_or_default();
        for name in NODES {
            eprintln!("-- {name}\n{}", cluster.log_tail(name));
        }
        return add(book, row("cold start").with("never", 1).with("claimed", claimed));
    };
    add(book, row("cold start").with("last_us", micros(last.since(start))))?;
    thread::sleep(CALM);

    // Ask for each VIP once.
    let asked = now();
    bystander.pace(Duration::from_secs(3));
    bystander.pause(false);
    let answered = all_claimed(&bystander, &vips, asked, None);
    bystander.pause(true);
    let owners = firsts(&bystander, asked, None);
    add(book, row("answers").with("vips", u64::try_from(owners.len()).unwrap_or_default()))?;
    if answered.is_none() {
        return Ok(());
    }
    thread::sleep(CALM);

    let processes: Vec<Vec<u32>> =
        NODES.iter().filter_map(|name| cluster.process(name).map(family)).collect();
    let frames = || -> io::Result<Vec<u64>> {
        NODES
            .iter()
            .map(|name| cluster.segment.counters(name).map(|counters| counters.sent))
            .collect()
    };
    let (before, sent) = (
        processes.iter().map(|one| ran(one)).collect::<Vec<u64>>(),
        step("count frames", frames())?,
    );
    thread::sleep(OVER);
    let after: Vec<u64> = processes.iter().map(|one| ran(one)).collect();
    let used = before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before)).max();
    add(
        book,
        row("idle")
            .with("cpu_us", used.unwrap_or_default() / 1_000)
            .with("seconds", OVER.as_secs()),
    )?;
    let sent = sent
        .iter()
        .zip(step("count frames", frames())?)
        .map(|(before, after)| after - before)
        .max();
    add(
        book,
        row("at rest").with("frames", sent.unwrap_or_default()).with("seconds", OVER.as_secs()),
    )?;
    add(book, with_memory(row("memory"), &processes))?;

    let victim = NODES[round % NODES.len()];
    let mac = cluster.segment.node(victim).seat().mac();
    let hit: BTreeSet<IpAddr> =
        owners.iter().filter(|(_, (_, owner))| *owner == mac).map(|(vip, _)| *vip).collect();
    let struck = now();
    step("strike", cluster.segment.power_off(victim))?;
    let row = row("death").with("hit", u64::try_from(hit.len()).unwrap_or_default());
    let Some(last) = all_claimed(&bystander, &hit, struck, Some(mac)) else {
        return add(book, row.with("never", 1));
    };
    let first = firsts(&bystander, struck, Some(mac));
    let first =
        hit.iter().filter_map(|vip| first.get(vip)).map(|(at, _)| *at).min().unwrap_or(last);
    add(
        book,
        row.with("first_us", micros(first.since(struck)))
            .with("last_us", micros(last.since(struck))),
    )
}

/// Adds the memory of the largest node. Each node has a list of processes, with the daemon first.
fn with_memory(row: Row, processes: &[Vec<u32>]) -> Row {
    let memory = |field: &str| {
        let daemon = processes
            .iter()
            .filter_map(|one| one.first())
            .map(|process| resident(*process, field))
            .max();
        let all = processes
            .iter()
            .map(|one| one.iter().map(|process| resident(*process, field)).sum::<u64>())
            .max();
        (daemon.unwrap_or_default(), all.unwrap_or_default())
    };
    let ((daemon, all), (peak, _)) = (memory("VmRSS:"), memory("VmHWM:"));
    row.with("daemon_kib", daemon).with("all_kib", all).with("daemon_peak_kib", peak)
}

/// A field of a process's status, in KiB.
fn resident(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// `rendezvip history` on a node after a month with ten thousand VIPs, including the start of the
/// process.
fn history(book: &mut Book, rounds: usize) -> Result<(), LabError> {
    let mut cluster = cluster(Layout::default(), MANY)?;
    let vips: Vec<IpAddr> = (0..MANY).map(vip).collect();
    let month =
        month::journal(NODES[0], clock::wall(), &[("web".to_owned(), vips.clone())]).to_bytes();
    for name in NODES {
        let state = State::open(&cluster.segment.node(name).disk().join("state"));
        let saved = state.and_then(|state| state.save_history(&month));
        step(
            "save a month of history",
            saved.map_err(|problem| io::Error::other(problem.to_string())),
        )?;
    }
    for name in NODES {
        cluster.start(name)?;
    }
    let established = |status: &Snapshot| status.view.as_ref().is_some_and(|view| view.established);
    if cluster.wait_status(NODES[0], PATIENCE, established).is_none() {
        return add(book, Row::new("rendezvip", "history", MANY, "IPv4", 0).with("never", 1));
    }
    // The nodes take their VIPs, and the first events of this run reach everybody.
    thread::sleep(Duration::from_secs(15));
    let address = vips[4_711].to_string();
    for round in 1..=rounds {
        let mut row = Row::new("rendezvip", "history", MANY, "IPv4", round);
        let questions: [(&str, &[&str]); 4] = [
            ("whole", &["history"]),
            ("json", &["history", "--format", "json"]),
            ("night", &["history", "--since", "12h"]),
            ("vip", &["history", "--vip", &address]),
        ];
        for (name, question) in questions {
            let start = now();
            let answer = step("run `rendezvip history`", cluster.tell(NODES[0], question))?;
            row = row.with(&format!("{name}_us"), micros(now().since(start)));
            let lines = u64::try_from(answer.lines().count()).unwrap_or_default();
            row = row.with(&format!("{name}_lines"), lines);
        }
        add(book, row)?;
    }
    Ok(())
}

/// Time from the commit (or file) of a pool until its VIP is claimed.
fn commit(book: &mut Book, directory: bool, case: &str, rounds: usize) -> Result<(), LabError> {
    const VIPS: usize = 6;
    let mut cluster = cluster(Layout { directory, ..Layout::default() }, VIPS)?;
    let bystander = Bystander::start(
        cluster.segment.bystander(),
        "eth0",
        cluster.segment.bystander_addresses(),
    )?;
    bystander.watch(&(0..VIPS + rounds).map(vip).collect());
    let start = now();
    for name in NODES {
        cluster.start(name)?;
    }
    if all_claimed(&bystander, &(0..VIPS).map(vip).collect(), start, None).is_none() {
        return add(book, Row::new("rendezvip", case, VIPS, "IPv4", 0).with("never", 1));
    }
    for round in 1..=rounds {
        // Longer than any work left from the previous change.
        thread::sleep(Duration::from_secs(3));
        let row = Row::new("rendezvip", case, VIPS + round, "IPv4", round);
        let added = VIPS + round - 1;
        let (name, text) =
            (format!("pools/more-{round}.yaml"), pool(&format!("more-{round}"), added, 1));
        let start = if directory {
            // Like an editor: write a new file, then rename it.
            let (beside, place) = (
                cluster.repository.clone_dir().join(".new"),
                cluster.repository.clone_dir().join(&name),
            );
            step("write a pool", fs::write(&beside, text))?;
            let start = now();
            step("put a pool in place", fs::rename(beside, place))?;
            start
        } else {
            cluster.repository.push("One more", &[(&name, &text)])?;
            let start = now();
            // Like a webhook.
            step("tell a node to fetch", cluster.tell(NODES[0], &["reconcile"]).map(drop))?;
            start
        };
        let claimed = all_claimed(&bystander, &[vip(added)].into(), start, None);
        let row = match claimed {
            Some(at) => row.with("wire_us", micros(at.since(start))),
            None => row.with("never", 1),
        };
        add(book, row)?;
    }
    Ok(())
}
