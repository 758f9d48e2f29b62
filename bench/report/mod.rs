//! The benchmark's pages: tables, plots, and the environment of the measurements.
//!
//! In: the books of both benchmarks. Out: `internals/measurements.md`, and the plots beside the
//! books in `benchmark/`.
//! Not here: measuring. Every figure covers all rounds, and the page names rounds that failed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

use crate::plot::{Section, Strip, lines, strips};
use crate::results::{Book, Row};

/// The rounds of `side-by-side`.
pub(crate) const ROUNDS: &str = "benchmark/rounds.tsv";
/// The measurements of `scale` and `soak`.
pub(crate) const SCALE: &str = "benchmark/scale.tsv";
/// The measurements of `soak`.
pub(crate) const SOAK: &str = "soak";

/// The figure for the failover time that the struck node reported before its death.
pub(crate) const FAILOVER_TIME: &str = "failover_time_ms";

const PAIRS: &str = "benchmark/pairs.txt";
const KUBERNETES: &str = "benchmark/kubernetes.txt";

/// The files with the tables of other commands, each with the start of its section.
const PRINTED_TABLES: [(&str, &str); 6] = [
    (
        PAIRS,
        "## Two hosts\n\nBoth [kinds of pair](../choose.md#how-many-machines) meet the same events as keepalived.",
    ),
    (
        "benchmark/pair-death.txt",
        "### Death of the owner\n\nThe deaths are spread evenly over a second. The available pair has \
         run for more than ten seconds.",
    ),
    (
        KUBERNETES,
        "## Kubernetes Services\n\nMetalLB and rendezvip each run on three workers, with a real API \
         server and kube-proxy. Both have their defaults.\n\n\
         **The Service's pod survives the host's death**, because it is on a fourth worker. So \
         that row measures only the move of the address. With either tool, a pod that dies with \
         its host stays an endpoint until Kubernetes notices, by default after about 50 s. Until \
         then, policy Cluster loses that pod's share of new connections. A Service without \
         another pod is down until Kubernetes replaces it, by default five minutes later \
         ([details](../kubernetes-faults.md#a-pod-dies-with-its-host)).",
    ),
    (
        "benchmark/packets.txt",
        "## The cost of a packet\n\nThe CPU time of a TCP packet with 100 bytes, from the sending \
         program to the receiving one. The rules cost the difference from the first row \
         ([method and machine](benchmark-method.md#the-cost-of-a-packet)).",
    ),
    (
        "benchmark/interfaces.txt",
        "## Commands, routes and the page\n\n[The method](benchmark-method.md#every-interface) has \
         the shapes, the ages and the targets.",
    ),
    ("benchmark/services.txt", "### With Kubernetes Services"),
];

/// The cases of `limits`.
pub(crate) const MOST_VIPS: &str = "most VIPs";
pub(crate) const REFERENCE: &str = "most VIPs, reference";
pub(crate) const CHECKS: &str = "most checks";
pub(crate) const MANY_NODES: &str = "many nodes";

const CONTENDERS: [&str; 7] = [
    "rendezvip",
    "rendezvip, fast",
    "rendezvip, 20 ms",
    "keepalived, tuned",
    "keepalived, 10 ms",
    "keepalived",
    "ucarp",
];
const OURS: &str = "rendezvip";
const PEER: &str = "keepalived, tuned";

/// Each case with its description.
const FAULTS: [(&str, &str); 8] = [
    (
        "host death",
        "The node loses power: its link and its processes disappear at the same instant.",
    ),
    ("kill -9 of the daemon", "the main process; for ucarp, all processes"),
    ("kill -9 of everything", "the kernel keeps running, with its addresses"),
    ("SIGSTOP of everything", "the kernel keeps running, with its addresses"),
    ("cable out and back", "for one second"),
    ("graceful stop", "SIGTERM"),
    ("drain", "`rendezvip drain`"),
    ("planned move", "a commit changes `prefer`"),
];

/// The cases of `pauses`.
pub(crate) const DISTURBANCES: [&str; 8] = [
    "the owner's host pauses for 0.1 s",
    "the owner's host pauses for 0.3 s",
    "the owner's host pauses for 1 s",
    "the owner's host pauses for 2.5 s",
    "the switch forwards nothing for 0.15 s",
    "the switch forwards nothing for 1 s",
    "an upload fills a queue of 120 ms for 15 s",
    "the switch drops 30 % of the owner's multicast for 15 s",
];
/// The case of `cpu`.
pub(crate) const CPU: &str = "CPU at rest";

/// Death of a gateway's host, and who takes part.
pub(crate) const GATEWAY: &str = "death of a gateway";
pub(crate) const GATEWAYS: [&str; 3] =
    ["rendezvip", "rendezvip with conntrackd", "keepalived, tuned, with conntrackd"];

/// Writes the page and the plots to `folder`, or the page with all measurements to stdout.
pub(crate) fn write(folder: Option<&Path>, measured: &Book) -> io::Result<()> {
    let Some(folder) = folder else {
        println!("{}", page(measured, measured, ""));
        return Ok(());
    };
    let (rounds, scale) = (Book::read(folder, ROUNDS), Book::read(folder, SCALE));
    let plots = folder.join("benchmark");
    fs::create_dir_all(&plots)?;
    fs::write(plots.join("host-death.svg"), strips(&host_death(&rounds)))?;
    fs::write(plots.join("faults.svg"), strips(&faults(&rounds)))?;
    fs::write(plots.join("many.svg"), strips(&many(&rounds)))?;
    fs::write(plots.join("rest.svg"), lines(&rest(&rounds)))?;
    let internals = folder.join("internals");
    fs::create_dir_all(&internals)?;
    fs::write(internals.join("measurements.md"), page(&rounds, &scale, &printed_tables(folder)?))
}

/// The sections whose tables other commands print.
fn printed_tables(folder: &Path) -> io::Result<String> {
    let mut sections = String::new();
    for (file, introduction) in PRINTED_TABLES {
        if let Some(table) = printed_table(folder, file)? {
            let _ = write!(sections, "\n{introduction}\n\n{table}");
        }
    }
    Ok(sections)
}

/// The output of another command, if that command has run.
fn printed_table(folder: &Path, file: &str) -> io::Result<Option<String>> {
    match fs::read_to_string(folder.join(file)) {
        Ok(table) => Ok(Some(table)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Figures of one name, ascending.
struct Sample(Vec<u64>);

impl Sample {
    fn of<'a>(rows: impl IntoIterator<Item = &'a Row>, figure: &str) -> Self {
        let mut found: Vec<u64> =
            rows.into_iter().filter_map(|row| row.figures.get(figure)).copied().collect();
        found.sort_unstable();
        Self(found)
    }

    /// The smallest figure that so many of a hundred do not exceed.
    fn percentile(&self, percent: usize) -> Option<u64> {
        self.0.get((self.0.len() * percent).div_ceil(100).saturating_sub(1)).copied()
    }

    fn median(&self) -> Option<u64> {
        self.percentile(50)
    }

    fn max(&self) -> Option<u64> {
        self.0.last().copied()
    }

    /// `median / max`, in ms.
    fn text(&self) -> String {
        match (self.median(), self.max()) {
            (Some(median), Some(max)) => format!("{} / {}", millis(median), millis(max)),
            _ => "–".to_owned(),
        }
    }
}

/// Whole milliseconds, but for what is less than ten.
fn millis(micros: u64) -> String {
    let value = micros as f64 / 1_000.0;
    if micros > 0 && value < 10.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

fn of<'a>(book: &'a Book, who: &str, case: &str) -> Vec<&'a Row> {
    book.rows.iter().filter(|row| row.who == who && row.case == case && row.vips <= 100).collect()
}

fn of_many<'a>(book: &'a Book, who: &str, family: &str) -> Vec<&'a Row> {
    let mine = |row: &&Row| {
        row.who == who && row.case == "host death" && row.vips > 100 && row.family == family
    };
    book.rows.iter().filter(mine).collect()
}

fn sum(rows: &[&Row], figure: &str) -> u64 {
    rows.iter().filter_map(|row| row.figures.get(figure)).sum()
}

/// Rounds in which a second one claimed a VIP: what the victim said after its successor spoke, or
/// claims interleaved.
fn doubled(rows: &[&Row]) -> usize {
    let figure = |row: &Row, name: &str| row.figures.get(name).copied().unwrap_or_default();
    rows.iter().filter(|row| figure(row, "second_us") > 0 || figure(row, "overlaps") > 0).count()
}

fn second(rows: &[&Row]) -> String {
    let rounds = doubled(rows);
    if rows.is_empty() {
        return "–".to_owned();
    }
    if rounds == 0 {
        return "never".to_owned();
    }
    let longest = Sample::of(rows.iter().copied(), "second_us").max().unwrap_or_default();
    let lasts = sum(rows, "second_lasts");
    let how = if longest == 0 {
        "two successors alternate".to_owned()
    } else if lasts > 0 {
        format!("until the fault ended ({} ms)", millis(longest))
    } else {
        format!("up to {} ms", millis(longest))
    };
    format!("**{rounds} of {}**, {how}", rows.len())
}

fn strip(who: &str, rows: &[&Row], figure: &str) -> Option<Strip> {
    let dots: Vec<f64> = rows
        .iter()
        .filter_map(|row| row.figures.get(figure))
        .map(|one| *one as f64 / 1_000.0)
        .collect();
    let sample = Sample::of(rows.iter().copied(), figure);
    let doubled = doubled(rows);
    let twice = if doubled > 0 { format!(", two owners in {doubled}") } else { String::new() };
    let note = format!("{} ms{twice}", sample.text());
    (!dots.is_empty()).then(|| Strip { who: who.to_owned(), dots, note })
}

fn section(book: &Book, title: &str, case: &str, figure: &str) -> Section {
    let strips =
        CONTENDERS.iter().filter_map(|who| strip(who, &of(book, who, case), figure)).collect();
    Section { title: title.to_owned(), strips }
}

fn host_death(book: &Book) -> Vec<Section> {
    vec![
        section(book, "Host death: the client's outage", "host death", "outage_us"),
        section(
            book,
            "Host death: failover, from the fault to the successor's first announcement",
            "host death",
            "takeover_us",
        ),
    ]
}

fn faults(book: &Book) -> Vec<Section> {
    let titled =
        |(case, _): &(&str, &str)| section(book, &format!("{case}: failover"), case, "takeover_us");
    FAULTS.iter().skip(1).map(titled).filter(|section| !section.strips.is_empty()).collect()
}

fn many(book: &Book) -> Vec<Section> {
    let mut sections = Vec::new();
    for family in ["IPv4", "IPv6"] {
        for (what, figure) in [
            ("first", "takeover_first_us"),
            ("last", "takeover_us"),
            ("last VIP answers the client again", "outage_us"),
        ] {
            let title = format!(
                "500 VIPs, {family}, host death: {what}{}",
                if figure == "outage_us" { "" } else { " VIP announced" }
            );
            let strips = CONTENDERS
                .iter()
                .filter_map(|who| strip(who, &of_many(book, who, family), figure))
                .collect();
            sections.push(Section { title, strips });
        }
    }
    sections.retain(|section| !section.strips.is_empty());
    sections
}

/// Frames sent while nothing happens.
pub(crate) const REST: &str = "at rest";
/// The same within half a minute of the start, while announcements are repeated.
pub(crate) const STARTED: &str = "just started";

fn rate(row: &Row) -> f64 {
    let figure = |name: &str| row.figures.get(name).copied().unwrap_or_default() as f64;
    figure("frames") / figure("seconds").max(1.0)
}

fn rest(book: &Book) -> Vec<(String, Vec<(f64, f64)>)> {
    let points = |who: &&str| {
        let rows = book.rows.iter().filter(|row| row.who == *who && row.case == REST);
        (who.to_string(), rows.map(|row| (row.vips as f64, rate(row))).collect::<Vec<_>>())
    };
    CONTENDERS.iter().map(points).filter(|(_, points)| !points.is_empty()).collect()
}

/// A row in the table of rendezvip alone.
struct Measurement<'a> {
    name: &'static str,
    result: String,
    rows: Vec<&'a Row>,
}

fn of_case<'a>(book: &'a Book, case: &str) -> Vec<&'a Row> {
    book.rows.iter().filter(|row| row.case == case).collect()
}

fn mebibytes(kib: &Sample) -> String {
    kib.max().map_or_else(|| "–".to_owned(), |kib| format!("{:.0} MiB", kib as f64 / 1_024.0))
}

/// The limits that the README states. Each result names the size at which it was measured.
fn limits(book: &Book) -> Vec<Measurement<'_>> {
    let sample = |case: &str, figure: &str| Sample::of(of_case(book, case), figure);
    let mut found = Vec::new();
    for (case, start, fault) in [
        (MOST_VIPS, "Most VIPs, `attach: none`: cold start", "Most VIPs: death of a node"),
        (
            CHECKS,
            "Most checks, a pool for each: cold start",
            "Most checks: the service stops on a node",
        ),
        (MANY_NODES, "Many nodes on one machine: cold start", "Many nodes: death of a node"),
    ] {
        let rows = of_case(book, case);
        let Some(vips) = rows.first().map(|row| row.vips) else { continue };
        let cpu = sample(case, "cpu_us");
        let mut result = format!(
            "{vips} VIPs on {} nodes: {} ms, CPU {} ms, {}",
            sample(case, "nodes").max().unwrap_or_default(),
            sample(case, "start_us").text(),
            cpu.text(),
            mebibytes(&sample(case, "peak_kib"))
        );
        let reference = sample(REFERENCE, "cpu_us").median().filter(|_| case == MOST_VIPS);
        let times =
            cpu.median().zip(reference).map(|(cpu, reference)| cpu as f64 / reference as f64);
        result.extend(times.map(|times| format!("; {times:.1} times the CPU of 10,000 VIPs")));
        found.push(Measurement { name: start, result, rows: rows.clone() });
        let result = format!("last VIP announced after {} ms", sample(case, "repair_us").text());
        found.push(Measurement { name: fault, result, rows });
    }
    found
}

fn alone(book: &Book) -> Vec<Measurement<'_>> {
    let rows = |case: &str| of_case(book, case);
    let sample = |case: &str, figure: &str| Sample::of(rows(case), figure);
    let time = |case: &str, figure: &str| format!("{} ms", sample(case, figure).text());
    let timed = |name, case: &str, figure: &str| Measurement {
        name,
        result: time(case, figure),
        rows: rows(case),
    };
    let memory = |figure: &str| mebibytes(&sample("memory", figure));
    let cpu_percent = |row: &Row| {
        let figure = |name: &str| row.figures.get(name).copied().unwrap_or_default() as f64;
        figure("cpu_us") / 10_000.0 / figure("seconds").max(1.0)
    };
    let soaks: Vec<&Row> =
        rows(SOAK).into_iter().filter(|row| row.figures.get("loss") == Some(&5)).collect();
    vec![
        timed("10,000 VIPs on 3 nodes: cold start", "cold start", "last_us"),
        Measurement {
            name: "10,000 VIPs: death of a node with 3,333",
            result: format!(
                "first announced {}, last {}",
                time("death", "first_us"),
                time("death", "last_us")
            ),
            rows: rows("death"),
        },
        Measurement {
            name: "10,000 VIPs: resident memory of the daemon",
            result: format!(
                "{} (peak {}, with child processes {})",
                memory("daemon_kib"),
                memory("daemon_peak_kib"),
                memory("all_kib")
            ),
            rows: rows("memory"),
        },
        Measurement {
            name: "10,000 VIPs: CPU of a node while it repeats announcements, with child processes",
            result: format!(
                "{:.2} % of a core",
                rows("idle").into_iter().map(cpu_percent).fold(0.0, f64::max)
            ),
            rows: rows("idle"),
        },
        Measurement {
            name: "10,000 VIPs: frames a second from a node, while it repeats announcements (about 20 minutes)",
            result: format!(
                "{:.1}",
                rows(REST).into_iter().filter(|row| row.who == OURS).map(rate).fold(0.0, f64::max)
            ),
            rows: rows(REST),
        },
        timed(
            "From a changed file to the announcement, `source.directory`",
            "commit to wire, directory",
            "wire_us",
        ),
        timed(
            "From `git push` and `rendezvip reconcile` to the announcement",
            "commit to wire, git",
            "wire_us",
        ),
        timed("`rendezvip plan` for 10,000 VIPs in 100 pools, and 100 nodes", "plan", "took_us"),
        timed(
            "`rendezvip plan --running` for a cordon, against the status of that cluster",
            "plan, 100 pools",
            "took_us",
        ),
        timed("The same with 1,000 pools", "plan, 1000 pools", "took_us"),
        timed(
            "`rendezvip validate` for 100 clusters of 10 nodes and 100 VIPs",
            "sites, validate",
            "took_us",
        ),
        timed(
            "`rendezvip plan` for these clusters, against the previous commit",
            "sites, plan",
            "took_us",
        ),
        Measurement {
            name: "`rendezvip history` after a month with 10,000 VIPs",
            result: format!(
                "{} (one VIP: {})",
                time("history", "whole_us"),
                time("history", "vip_us")
            ),
            rows: rows("history"),
        },
        Measurement {
            name: "5 % packet loss",
            result: format!(
                "{} needless failovers and {} lost leases in {} min",
                sum(&soaks, "false"),
                sum(&soaks, "leases"),
                sum(&soaks, "minutes")
            ),
            rows: soaks,
        },
    ]
}

fn page(rounds: &Book, scale: &Book, printed_tables: &str) -> String {
    let mut page = String::from(
        "# All measurements\n\n\
         rendezvip, keepalived and ucarp run on the same network, with the same faults and the same client. Two figures with a\n\
         slash are the median and the worst round. [Benchmark method](benchmark-method.md) defines every figure, and has\n\
         the commands that write this page from the rounds in [benchmark/](../benchmark). [The last table](#hardware-and-versions) names\n\
         the build and the machine.\n",
    );
    let [(death, description), others @ ..] = FAULTS;
    let _ = write!(
        page,
        "\n## Host death\n\n{description}\n\n![Host death](../benchmark/host-death.svg)\n\n"
    );
    page.push_str("| | rounds | failover, ms | outage, ms | lost probes | two owners |\n");
    page.push_str("| --- | --- | --- | --- | --- | --- |\n");
    page.extend(fault_rows(rounds, death).iter().map(|row| format!("{row}\n")));
    let outage = |who: &str| Sample::of(of(rounds, who, death), "outage_us").median();
    if let Some((ours, peer)) = outage(OURS).zip(outage(PEER)) {
        let ratio = ours as f64 / peer as f64;
        let _ = writeln!(
            page,
            "\nThe median outage of rendezvip is {ratio:.2} times that of tuned keepalived."
        );
    }
    by_failover_time(&mut page, &of(rounds, OURS, death));
    unrecovered(&mut page, rounds, death);

    page.push_str("\n## Other faults\n\n![Other faults](../benchmark/faults.svg)\n\n");
    page.push_str("| fault | | rounds | failover, ms | outage, ms | lost probes | two owners |\n");
    page.push_str("| --- | --- | --- | --- | --- | --- | --- |\n");
    for (case, description) in others {
        for (number, row) in fault_rows(rounds, case).iter().enumerate() {
            let fault =
                if number == 0 { format!("**{case}** ({description}) ") } else { String::new() };
            let _ = writeln!(page, "| {fault}{row}");
        }
    }
    for (case, _) in others {
        unrecovered(&mut page, rounds, case);
    }
    page.push('\n');
    dark(&mut page, rounds);
    page.push_str(printed_tables);
    disturbances(&mut page, rounds);
    at_rest(&mut page, rounds);
    cpu(&mut page, rounds);
    five_hundred(&mut page, rounds);
    gateways(&mut page, rounds);
    spread(&mut page, scale);
    at_scale(&mut page, scale);
    page.push_str("\n## Hardware and versions\n\n");
    facts(&mut page, rounds, scale);
    page
}

/// The outages of host death for each failover time that the struck nodes had chosen.
fn by_failover_time(page: &mut String, rows: &[&Row]) {
    let mut groups: BTreeMap<u64, Vec<&Row>> = BTreeMap::new();
    for row in rows {
        if let Some(millis) = row.figures.get(FAILOVER_TIME) {
            groups.entry(*millis).or_default().push(row);
        }
    }
    if groups.is_empty() {
        return;
    }
    page.push_str(
        "\nIn an active-active pool, the outage depends on the [failover time](../faults.md#times) that the \
         node has chosen. `rendezvip status` shows it.\nA host that stalls chooses a longer one \
         ([idle and busy hosts](benchmark-method.md#idle-and-busy-hosts)).\n\n\
         | failover time, ms | rounds | outage, ms |\n| --- | --- | --- |\n",
    );
    for (millis, rows) in groups {
        let rounds = rows.len();
        let outage = Sample::of(rows, "outage_us").text();
        let _ = writeln!(page, "| {millis} | {rounds} | {outage} |");
    }
}

fn disturbances(page: &mut String, book: &Book) {
    page.push_str("\n## Pauses\n\nNothing is broken here, so nothing should change. Moves are the sum for all VIPs and rounds.\n\n");
    page.push_str(
        "| disturbance | | rounds | broken connections | moves | outage, ms | incidents |\n",
    );
    page.push_str("| --- | --- | --- | --- | --- | --- | --- |\n");
    for case in DISTURBANCES {
        let measured = CONTENDERS
            .iter()
            .map(|who| (who, of(book, who, case)))
            .filter(|(_, rows)| !rows.is_empty());
        for (number, (who, rows)) in measured.enumerate() {
            let title = if number == 0 { format!("**{case}** ") } else { String::new() };
            let [broken, open, moves] =
                ["broken", "open", "moves"].map(|figure| sum(&rows, figure));
            let incidents =
                if *who == OURS { sum(&rows, "incidents").to_string() } else { "–".to_owned() };
            let (rounds, outage) = (rows.len(), Sample::of(rows, "outage_us").text());
            let _ = writeln!(
                page,
                "| {title}| {who} | {rounds} | {broken} of {open} | {moves} | {outage} | {incidents} |"
            );
        }
    }
}

fn cpu(page: &mut String, book: &Book) {
    page.push_str("\nCPU time of an idle node at the same packet rate, in per cent of a core.\n\n");
    let _ = writeln!(page, "| VIPs | {OURS} | {PEER} | ratio |\n| --- | --- | --- | --- |");
    for vips in
        book.rows.iter().filter(|row| row.case == CPU).map(|row| row.vips).collect::<BTreeSet<_>>()
    {
        let [ours, peer] = [OURS, PEER].map(|who| {
            let rows: Vec<&Row> = book
                .rows
                .iter()
                .filter(|it| it.case == CPU && it.vips == vips && it.who == who)
                .collect();
            Some(sum(&rows, "cpu_us") as f64 / sum(&rows, "seconds") as f64 / 10_000.0)
                .filter(|it| it.is_finite())
        });
        let [ours, peer, ratio] = [ours, peer, ours.zip(peer).map(|(ours, peer)| ours / peer)]
            .map(|figure| figure.map_or_else(|| "–".to_owned(), |figure| format!("{figure:.2}")));
        let _ = writeln!(page, "| {vips} | {ours} | {peer} | {ratio} |");
    }
}

fn at_scale(page: &mut String, book: &Book) {
    page.push_str("\n## Scale\n\n| rendezvip alone | result | rounds |\n| --- | --- | --- |\n");
    for Measurement { name, result, rows } in alone(book).into_iter().chain(limits(book)) {
        if rows.is_empty() {
            continue;
        }
        let failed =
            rows.iter().filter(|row| sum(&[row], "never") + sum(&[row], "failed") > 0).count();
        let failed = if failed > 0 { format!(", **{failed} failed**") } else { String::new() };
        let _ = writeln!(page, "| {name} | {result} | {}{failed} |", rows.len());
    }
}

fn gateways(page: &mut String, book: &Book) {
    if GATEWAYS.iter().all(|who| of(book, who, GATEWAY).is_empty()) {
        return;
    }
    page.push_str(
        "\n## Death of a gateway's host\n\nTwo VIPs are the gateway of a network that translates addresses. conntrackd copies connections to \
         the other host\n([recipe](../routers.md#conntrackd)).\n\n| | rounds | no new connection for, ms | open TCP connections lost | \
         open UDP flows lost |\n| --- | --- | --- | --- | --- |\n",
    );
    for who in GATEWAYS {
        let rows = of(book, who, GATEWAY);
        let [open, tcp, udp] = ["open", "tcp_lost", "udp_lost"].map(|figure| sum(&rows, figure));
        let pause = Sample::of(rows.iter().copied(), "outage_us").text();
        let _ = writeln!(
            page,
            "| {who} | {} | {pause} | {tcp} of {open} | {udp} of {open} |",
            rows.len()
        );
    }
}

/// Cases of `flows` in `scale`, with the words of the page.
pub(crate) const SMALL: &str = "small answers";
pub(crate) const LARGE: &str = "large answers";

/// One node and three that serve a VIP, in turn.
fn spread(page: &mut String, book: &Book) {
    let rows = |who: &str, case: &str| -> Vec<&Row> {
        book.rows.iter().filter(|row| row.who == who && row.case == case).collect()
    };
    let whom = ["one node", "three nodes"];
    if whom.iter().any(|who| rows(who, LARGE).is_empty()) {
        return;
    }
    page.push_str("\n## One VIP on all nodes\n\nA pool with [`spread: flows`](../repository.md#spread), beside one whose owner serves all clients.\n\n");
    page.push_str("| | one node | three nodes |\n| --- | --- | --- |\n");
    let rate = |who: &&str, case: &str| {
        let rows = rows(who, case);
        format!(
            "{:.0}",
            sum(&rows, "answered") as f64 * 1_000.0 / sum(&rows, "millis").max(1) as f64
        )
    };
    let cost = |who: &&str| {
        let rows = rows(who, SMALL);
        format!("{} µs", sum(&rows, "cpu_us") / sum(&rows, "answered").max(1))
    };
    let failed = |who: &&str| {
        [SMALL, LARGE].map(|case| sum(&rows(who, case), "failed")).iter().sum::<u64>().to_string()
    };
    let mut line = |what: &str, [one, three]: [String; 2]| {
        let _ = writeln!(page, "| {what} | {one} | {three} |");
    };
    line(
        "Requests a second, replies of 100 kB, each node behind a link of 200 Mbit/s",
        whom.each_ref().map(|who| rate(who, LARGE)),
    );
    line("Requests a second, replies of 100 bytes", whom.each_ref().map(|who| rate(who, SMALL)));
    line(
        "CPU time for such a request, of clients and all nodes together",
        whom.each_ref().map(cost),
    );
    line("Requests without a complete reply", whom.each_ref().map(failed));
}

fn facts(page: &mut String, rounds: &Book, scale: &Book) {
    page.push_str("| | `side-by-side` | `scale` |\n| --- | --- | --- |\n");
    let names: BTreeSet<&String> = rounds.facts.keys().chain(scale.facts.keys()).collect();
    for name in names {
        let [one, other] =
            [rounds, scale].map(|book| book.facts.get(name).map_or("", String::as_str));
        let _ = writeln!(page, "| {name} | {one} | {other} |");
    }
    let [one, other] = [rounds, scale].map(loads);
    let _ = writeln!(page, "| load average | {one} | {other} |");
    page.push_str(
        "\nAll nodes, the client and the observer share these cores. The contenders take turns, so other load affects all\n\
         of them.\n",
    );
    let mut earlier: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for row in rounds.rows.iter().chain(&scale.rows).filter(|row| !row.earlier_run.is_empty()) {
        let is_many = row.case == "host death" && row.vips > 6;
        let case =
            if is_many { format!("{} with {} VIPs", row.case, row.vips) } else { row.case.clone() };
        earlier.entry(&row.earlier_run).or_default().insert(case);
    }
    if !earlier.is_empty() {
        page.push_str("\n| cases from another run | build, kernel and day |\n| --- | --- |\n");
    }
    for (run, cases) in earlier {
        let _ = writeln!(page, "| {} | {run} |", Vec::from_iter(cases).join("; "));
    }
}

/// The machine's load while a book was written.
fn loads(book: &Book) -> String {
    let mut loads: Vec<f64> = book.rows.iter().filter_map(|row| row.load.parse().ok()).collect();
    loads.sort_by(f64::total_cmp);
    match (loads.first(), loads.last()) {
        (Some(first), Some(last)) => {
            format!("{first:.1} to {last:.1}, median {:.1}", loads[loads.len() / 2])
        }
        _ => String::new(),
    }
}

/// A table row for each contender that met this fault.
fn fault_rows(book: &Book, case: &str) -> Vec<String> {
    let line = |who: &str| {
        let rows = Some(of(book, who, case)).filter(|rows| !rows.is_empty())?;
        let figure = |name: &str| Sample::of(rows.iter().copied(), name).text();
        let never = sum(&rows, "never");
        let missed =
            if never > 0 { format!(", **no failover in {never}**") } else { String::new() };
        Some(format!(
            "| {who} | {}{missed} | {} | {} | {} | {} |",
            rows.len(),
            figure("takeover_us"),
            figure("outage_us"),
            sum(&rows, "lost"),
            second(&rows)
        ))
    };
    CONTENDERS.into_iter().filter_map(line).collect()
}

fn unrecovered(page: &mut String, book: &Book, case: &str) {
    let spoilt = book.rows.iter().filter(|row| row.case == "not well again");
    for row in spoilt.filter(|row| row.figures.contains_key(&case.replace(' ', "-"))) {
        let _ = writeln!(
            page,
            "\n{}, {case}, round {}: did not recover within 30 s.",
            row.who, row.round
        );
    }
}

fn dark(page: &mut String, book: &Book) {
    page.push_str(
        "**switch restarts.** All links are down for two seconds. The time runs from their return until every VIP answers.\n\n",
    );
    page.push_str("| | rounds | recovered, ms | two owners |\n| --- | --- | --- | --- |\n");
    for who in CONTENDERS {
        let rows = of(book, who, "switch restarts");
        if !rows.is_empty() {
            let back = Sample::of(rows.iter().copied(), "back_us").text();
            let _ = writeln!(page, "| {who} | {} | {back} | {} |", rows.len(), second(&rows));
        }
    }
    page.push_str(
        "\n**cable back.** The time from plugging in the cable until a node has announced each VIP of the unplugged node.\n\n",
    );
    page.push_str("| | rounds | announced, ms |\n| --- | --- | --- |\n");
    for who in CONTENDERS {
        let rows = of(book, who, "cable out and back");
        if !rows.is_empty() {
            let back = Sample::of(rows.iter().copied(), "back_us");
            let _ =
                writeln!(page, "| {who} | {} of {} | {} |", back.0.len(), rows.len(), back.text());
        }
    }
}

fn at_rest(page: &mut String, book: &Book) {
    page.push_str("\n## At rest\n\n![Frames a second](../benchmark/rest.svg)\n\nFrames a second from the busiest node while no client sends requests.\n\n");
    let counts: BTreeSet<usize> =
        book.rows.iter().filter(|row| row.case == REST).map(|row| row.vips).collect();
    let heads: Vec<String> = counts.iter().map(usize::to_string).collect();
    let _ = writeln!(
        page,
        "| VIPs | {} |\n| --- |{}",
        heads.join(" | "),
        " --- |".repeat(counts.len())
    );
    for (who, points) in rest(book) {
        let cell = |vips: &usize| {
            let found = points.iter().find(|(at, _)| *at as usize == *vips);
            found.map_or_else(|| "–".to_owned(), |(_, rate)| format!("{rate:.1}"))
        };
        let _ = writeln!(
            page,
            "| {who} | {} |",
            counts.iter().map(cell).collect::<Vec<_>>().join(" | ")
        );
    }
    page.push_str("\nucarp advertises each VIP, and keepalived each instance.\n");
    let started: Vec<String> = book
        .rows
        .iter()
        .filter(|row| row.case == STARTED)
        .map(|row| format!("{:.1} with {} VIPs", rate(row), row.vips))
        .collect();
    if !started.is_empty() {
        let _ = writeln!(
            page,
            "In the first 30 s after its start, rendezvip repeats announcements, fewer than 15 a second: {}.",
            started.join(", ")
        );
    }
}

fn five_hundred(page: &mut String, book: &Book) {
    page.push_str(
        "\n## Death of a node with a third of 500 VIPs\n\n![500 VIPs](../benchmark/many.svg)\n\n",
    );
    page.push_str("| | rounds | first VIP announced, ms | last VIP announced, ms | longest outage, ms | two owners |\n| --- | --- | --- | --- | --- | --- |\n");
    for family in ["IPv4", "IPv6"] {
        for who in CONTENDERS {
            let rows = of_many(book, who, family);
            if rows.is_empty() {
                continue;
            }
            let figure = |name: &str| Sample::of(rows.iter().copied(), name).text();
            let _ = writeln!(
                page,
                "| {who}, {family} | {} | {} | {} | {} | {} |",
                rows.len(),
                figure("takeover_first_us"),
                figure("takeover_us"),
                figure("outage_us"),
                second(&rows)
            );
        }
    }
}
