//! The manual's benchmark page, with the figures that help to choose between the tools.

use std::fmt::Write as _;

use super::{DISTURBANCES, OURS, PEER, Sample, cpu, doubled, millis, of, sum, unrecovered};
use crate::results::{Book, Row};

/// Each case of three hosts, with its figure and its title.
const EVENTS: [(&str, &str, &str); 7] = [
    ("host death", "outage_us", "A host loses power"),
    ("cable out and back", "outage_us", "A cable is pulled"),
    ("graceful stop", "outage_us", "The daemon is stopped"),
    ("kill -9 of the daemon", "outage_us", "The daemon is killed"),
    ("SIGSTOP of everything", "outage_us", "The daemon hangs"),
    ("drain", "outage_us", "A node is drained"),
    ("switch restarts", "back_us", "All links return after a switch restart"),
];

/// The starts of the lines that the page takes from the table for two hosts.
const PAIR_LINES: [&str; 8] = [
    "| event |",
    "| --- |",
    "| The owner dies |",
    "| The owner reboots",
    "| The switch restarts",
    "| Both firewalls drop heartbeats",
    "| The forge is down, and the owner dies |",
    "| Power fails at the owner, and 2 s later at the standby",
];

const HEAD: &str = "| | rendezvip, active-active | keepalived, tuned | keepalived, defaults |\n\
    | --- | --- | --- | --- |\n";

const INTRODUCTION: &str = "# Benchmark

rendezvip and the other tools meet the same faults and the same client, in network namespaces on one machine.
*Tuned* keepalived advertises every 50 ms, which is rendezvip's packet rate. A dash means not measured.

[All measurements](internals/measurements.md) adds the worst rounds, ucarp, gateways, `spread` and large clusters, and names the builds
and the machine. [The method](internals/benchmark-method.md) has the commands.

The figures are for [active-active pools](choose.md#three-kinds-of-service). The method's page has those of
[a pool that names no kind](internals/benchmark-method.md#services-behind-a-default-pool).

## Three hosts

The table has the median outage that a client saw, with six VIPs and multicast. rendezvip takes longer on
[busy hosts](internals/benchmark-method.md#idle-and-busy-hosts) and [without multicast](faults.md#times).
[Active-standby and single-instance pools](choose.md#three-kinds-of-service) wait 3 s for a silent owner.

";

const PAUSES: &str = "
## Pauses

No host fails here, so no connection should break. Few rounds ran, so the outages show only the order of magnitude.

";

const PAIRS: &str = "
## Two hosts

Each cell has the longest outage, and says if any of the client's open TCP connections break. \"Down\" means no service after 15 s.
After a power failure, the outage counts from the daemon's start. The forge is a local repository, so a real one makes the
[strict pair](choose.md#how-many-machines) slower. The internals have [further events](internals/measurements.md#two-hosts).

";

const KUBERNETES: &str = "
## Kubernetes Services

Both tools run with their defaults on three workers, with a real API server and kube-proxy. MetalLB's run
[shared the machine with other load](internals/benchmark-method.md#commands). *Local* means `externalTrafficPolicy: Local`.

**The Service's pod survives the host's death**, because it is on a fourth worker. With either tool, recovery can take minutes if
[the pod dies too](kubernetes-faults.md#a-pod-dies-with-its-host).

";

/// The page. `pairs` and `kubernetes` are the outputs of those benchmarks, if they have run.
pub fn page(book: &Book, pairs: Option<&str>, kubernetes: Option<&str>) -> String {
    let mut page = format!("{INTRODUCTION}{HEAD}");
    for (case, figure, title) in EVENTS {
        let _ = writeln!(page, "| {title} | {} |", cells(book, case, figure));
    }
    for (case, ..) in EVENTS {
        unrecovered(&mut page, book, case);
    }
    page.extend([PAUSES, HEAD]);
    for case in DISTURBANCES {
        let _ = writeln!(page, "| {case} | {} |", cells(book, case, "outage_us"));
    }
    if let Some(table) = pairs {
        let is_shown = |line: &&str| PAIR_LINES.iter().any(|start| line.starts_with(start));
        page.push_str(PAIRS);
        page.extend(table.split_inclusive('\n').filter(is_shown));
    }
    if let Some((head, rows)) = kubernetes.and_then(|table| table.split_once('\n')) {
        // The last column's title names the build.
        let first_columns = head.split("| rendezvip").next().unwrap_or_default();
        let _ = write!(page, "{KUBERNETES}{first_columns}| rendezvip |\n{rows}");
    }
    page.push_str("\n## At rest\n");
    cpu(&mut page, book);
    page.push_str("\n[The footprint](internals/footprint.md) has memory and network traffic.\n");
    page
}

/// The cells of one case, in the order of `HEAD`.
fn cells(book: &Book, case: &str, figure: &str) -> String {
    [OURS, PEER, "keepalived"].map(|who| cell(&of(book, who, case), figure)).join(" | ")
}

/// The median time, and everything that went wrong in any round.
fn cell(rows: &[&Row], figure: &str) -> String {
    let mut text = match Sample::of(rows.iter().copied(), figure).median() {
        Some(median) => format!("{} ms", millis(median)),
        None => "–".to_owned(),
    };
    match doubled(rows) {
        0 => {}
        rounds if rounds == rows.len() => text.push_str("; **two owners**"),
        _ => text.push_str("; sometimes **two owners**"),
    }
    let [never, broken, open] = ["never", "broken", "open"].map(|figure| sum(rows, figure));
    if never > 0 {
        let _ = write!(text, "; **no failover** in {never} of {} rounds", rows.len());
    }
    if broken > 0 {
        let _ = write!(text, "; **{broken} of {open} connections break**");
    }
    text
}
