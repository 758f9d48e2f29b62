//! `rendezvip status`: nodes, VIPs and conditions of the cluster.

mod summary;
mod team;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;

use crate::observe::status_source::{StatusSource, StatusSourceArgs};
use crate::shared::args::Format;
use crate::shared::cells::{described, joined, name, note};
use crate::shared::exit::Exit;
use crate::shared::paint::Paint;
use crate::terminal;
use rendezvip_agent::system::clock;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::roster::MAX_SEATS;
use rendezvip_status::assessment::{Details, Silence, assess_with, is_idle};
use rendezvip_status::finding::Assessment;
use rendezvip_status::roster::RosterStatus;
use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot, VipState};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::columns::{columns, columns_but};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::revision::with_short_hashes;

/// Pause between two reads of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between two fetches. Forges limit requests.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);

/// The way in which each silent peer fails to answer.
type Silences = BTreeMap<NodeName, Silence>;

/// Show the nodes, VIPs and conditions of the cluster
#[derive(Debug, Args)]
pub(crate) struct Status {
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Show only the pools in this border
    #[arg(long, value_name = "BORDER")]
    team: Option<String>,
    /// Print the status again after each change, until interrupted
    #[arg(long)]
    watch: bool,
    /// Also show the conditions with full hashes, all findings, and details of the protocol
    #[arg(long)]
    verbose: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Status) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    let mut last = None;
    let mut fetched = clock::now();
    loop {
        match read(args, &source) {
            Ok((snapshot, json)) => {
                let text = match args.format {
                    Format::Human => human(args, &source, &snapshot),
                    Format::Json => with_assessment(&source, &snapshot, json.trim_end()) + "\n",
                };
                if !show(args, &snapshot, text, &mut last) {
                    return Exit::Fine;
                }
            }
            // The node may be restarting.
            Err(failure) if args.watch && last.is_some() => eprintln!("{failure}"),
            Err(failure) => return terminal::fail(&failure),
        }
        if !args.watch {
            return Exit::Fine;
        }
        std::thread::sleep(WATCH_INTERVAL);
        if clock::now().since(fetched) >= FETCH_INTERVAL {
            if let Err(failure) = args.source.update(&source) {
                eprintln!("{failure}");
            }
            fetched = clock::now();
        }
    }
}

/// The status, parsed and as JSON.
fn read(args: &Status, source: &StatusSource) -> Result<(Snapshot, String), Failure> {
    let (mut snapshot, json) = source.status()?;
    let Some(team) = &args.team else { return Ok((snapshot, json)) };
    // The assessment is that of the whole cluster.
    snapshot.assessment = Some(assessment(source, &snapshot, &silences(source, &snapshot)));
    let snapshot = team::keep(snapshot, team)?;
    let json = snapshot.to_json();
    Ok((snapshot, json))
}

fn human(args: &Status, source: &StatusSource, snapshot: &Snapshot) -> String {
    let now = source.now(snapshot.at);
    let paint = Paint(terminal::colour());
    let silences = silences(source, snapshot);
    let assessment = assessment(source, snapshot, &silences);
    let mut page = String::new();
    if args.source.may_be_stale(source) {
        let age = now.age_of(snapshot.at);
        page += &format!("this clone's copy of the status is {age} old; --fetch updates it\n\n");
    }
    page += &summary::text(&assessment, args.verbose, paint);
    if !is_idle(snapshot, &assessment) {
        page += &details(snapshot, &assessment, &silences, now, paint);
    }
    if args.verbose {
        page += &summary::conditions(snapshot, paint);
        page += &protocol_details(snapshot);
    }
    page.extend(source.age(snapshot).map(|age| format!("\n{age}")));
    page
}

/// The JSON as the source gave it, with the key `assessment` even if the source has none.
fn with_assessment(source: &StatusSource, snapshot: &Snapshot, json: &str) -> String {
    match json.strip_suffix('}') {
        Some(fields) if snapshot.assessment.is_none() => {
            let assessment = assessment(source, snapshot, &silences(source, snapshot));
            let value = serde_json::to_string(&assessment).expect("an assessment serializes");
            format!("{fields},\"assessment\":{value}}}")
        }
        _ => json.to_owned(),
    }
}

/// The node's own assessment. The status branch has none.
fn assessment(source: &StatusSource, snapshot: &Snapshot, silences: &Silences) -> Assessment {
    if let Some(assessment) = &snapshot.assessment {
        return assessment.clone();
    }
    let ranking = &|vip| source.explain(vip, None).map(|(why, _)| why.ranking).unwrap_or_default();
    assess_with(snapshot, &Details { now: source.now(snapshot.at), silences, ranking })
}

/// Asks the node about its silent peers. Without a reply, the text is less specific.
fn silences(source: &StatusSource, snapshot: &Snapshot) -> Silences {
    let are_all_alive = snapshot.members.iter().all(|member| member.state == MemberState::Alive);
    match source {
        StatusSource::Node(node) if !are_all_alive => {
            node.loop_timing().map(|timing| timing.silent).unwrap_or_default()
        }
        _ => Silences::new(),
    }
}

/// Prints `text` unless only the time has changed. False if the reader has closed the pipe.
fn show(args: &Status, snapshot: &Snapshot, text: String, last: &mut Option<Snapshot>) -> bool {
    // Clients come and go all the time.
    let lasting = |snapshot: &Snapshot| {
        let mut lasting = Snapshot { at: WallTime::default(), ..snapshot.clone() };
        // The findings count ages.
        if let Some(assessment) = &mut lasting.assessment {
            assessment.findings.clear();
        }
        for member in &mut lasting.members {
            member.connections = None;
        }
        lasting
    };
    let unchanged = last.as_ref().is_some_and(|last| lasting(last) == lasting(snapshot));
    let full_screen = args.watch && args.format == Format::Human && std::io::stdout().is_terminal();
    *last = Some(snapshot.clone());
    if full_screen {
        // Ages count on, so a terminal is redrawn each time.
        terminal::write_or_exit(&format!("{0}[H{0}[2J{text}", terminal::Own::Escape))
    } else {
        unchanged || terminal::write_or_exit(&text)
    }
}

/// The cluster's revision, and the tables of its nodes and VIPs.
fn details(
    snapshot: &Snapshot,
    assessment: &Assessment,
    silences: &Silences,
    now: WallTime,
    paint: Paint,
) -> String {
    let mut text = cluster_line(snapshot, paint);
    let members = snapshot.members.iter().map(|member| {
        let holds =
            snapshot.vips.iter().filter(|vip| vip.actual.as_ref() == Some(&member.node)).count();
        [
            member.node.to_string(),
            state_of(snapshot, member, silences, paint),
            now.age_of(member.since),
            holds.to_string(),
            member
                .revision
                .as_ref()
                .map_or_else(String::new, |revision| printable(&revision.short()).into_owned()),
            member
                .version
                .as_deref()
                .map_or_else(String::new, |version| printable(version).into_owned()),
            notes_of_node(snapshot, member),
        ]
    });
    text += &table(["NODE", "STATE", "SINCE", "VIPS", "REVISION", "VERSION", "NOTE"], members);
    text += &failover_times(snapshot);
    text.extend(snapshot.roster.as_deref().map(roster));
    text.extend(snapshot.tie().map(|tie| format!("tie-breaker: {}\n", printable(&tie.sentence))));
    text += &undeclared_hosts(snapshot);
    let lacks_quorum = assessment.has(&Reason::NoQuorum);
    let vips = snapshot.vips.iter().map(|vip| {
        let remark = match &vip.note {
            None if lacks_quorum && vip.state == VipState::Unowned => "no quorum here".to_owned(),
            // The first paragraph says this once for all VIPs.
            Some(note) if note.reason == Reason::ServedAlone => String::new(),
            _ => note(vip),
        };
        [
            vip.vip.to_string(),
            vip.pool.to_string(),
            paint.vip(vip.state),
            name(vip.actual.as_ref()).to_owned(),
            now.age_of(vip.since),
            joined(&vip.names),
            remark,
        ]
    });
    let vips: Vec<[String; 7]> = vips.collect();
    if !vips.is_empty() {
        let header = ["VIP", "POOL", "STATE", "OWNER", "SINCE", "NAME", "NOTE"];
        text += &format!("\n{}", columns_but("", "NAME", header, &vips));
    }
    let services = snapshot.service_rows().into_iter();
    text += &table(["SERVICE", "POLICY", "ADDRESS", "OWNER", "NOTE"], services);
    let usage = snapshot.usage.iter().map(|(pool, usage)| [pool.to_string(), usage.to_string()]);
    text += &table(["POOL", "ADDRESSES"], usage);
    let pools = snapshot.pools.iter().map(|(pool, about)| [pool.to_string(), described(about)]);
    text += &table(["POOL", "DESCRIPTION"], pools);
    let shares =
        snapshot.shares.iter().map(|(pool, shares)| [pool.to_string(), shares.to_string()]);
    text += &table(["POOL", "CLIENTS SERVED BY"], shares);
    let mut open = String::new();
    for member in &snapshot.members {
        if let Some(number) = member.connections
            && number > 0
        {
            open +=
                &format!("{} to VIPs on {}\n", count(number, "open TCP connection"), member.node);
        }
    }
    if open.is_empty() { text } else { text + "\n" + &open }
}

/// The first undeclared hosts. A Kubernetes cluster may have hundreds.
fn undeclared_hosts(snapshot: &Snapshot) -> String {
    const MAX_LISTED: usize = 10;
    let listed = snapshot.undeclared.iter().take(MAX_LISTED);
    let rows = listed.map(|host| [host.node.to_string(), printable(&host.command).into_owned()]);
    let text = table(["UNDECLARED HOST", "TO ADD IT"], rows);
    match snapshot.undeclared.len().saturating_sub(MAX_LISTED) {
        0 => text,
        more => format!("{text}and {more} more; --format json lists all\n"),
    }
}

/// The number of seats, those that Local Services need, and a line for each reason why Nodes have none.
fn roster(roster: &RosterStatus) -> String {
    let mut by_reason: BTreeMap<&str, Vec<&NodeName>> = BTreeMap::new();
    for (name, reason) in &roster.without_seat {
        by_reason.entry(reason).or_default().push(name);
    }
    let mut text = format!("roster: {} of {MAX_SEATS} seats are taken\n", roster.seats.len());
    for purpose in roster.seats.keys().filter_map(|name| roster.purpose(name)) {
        text += &format!("{purpose}\n");
    }
    for (reason, names) in by_reason {
        text += &format!("no seat for {}: {}\n", some(names, 5), printable(reason));
    }
    text
}

/// The word for a node's state. A node whose datagrams arrive is never called dead.
fn state_of(
    snapshot: &Snapshot,
    member: &MemberStatus,
    silences: &Silences,
    paint: Paint,
) -> String {
    if member.state != MemberState::Dead {
        return paint.member(member.state);
    }
    let serves = snapshot.vips.iter().any(|vip| vip.actual.as_ref() == Some(&member.node));
    match silences.get(&member.node) {
        Some(Silence::Refused) => paint.bad("rejected"),
        Some(Silence::Deaf) => paint.fair("joining"),
        _ if member.node == snapshot.node && serves => paint.member(MemberState::Alive),
        _ if member.joining || member.node == snapshot.node => paint.fair("joining"),
        _ => paint.member(member.state),
    }
}

/// The NOTE column of a node, without the notes that the first paragraph has.
fn notes_of_node(snapshot: &Snapshot, member: &MemberStatus) -> String {
    let others = member.notes().filter(|note| {
        !snapshot.is_current_problem(member, note) && note.reason != Reason::NoForwarding
    });
    let mut notes: Vec<_> =
        others.map(|note| with_short_hashes(&printable(&note.message))).collect();
    if member.cordoned {
        notes.push("cordoned in the manifests, so it takes no VIPs".into());
    }
    notes.join("; ")
}

/// A line for each failover time, with the live nodes that have it.
fn failover_times(snapshot: &Snapshot) -> String {
    let live = || snapshot.members.iter().filter(|member| member.state == MemberState::Alive);
    let mut nodes: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (member, time) in live().filter_map(|member| Some((member, member.failover.as_ref()?))) {
        nodes
            .entry(printable(&time.to_string()).into_owned())
            .or_default()
            .push(member.node.as_str());
    }
    let mut text = String::new();
    for (time, names) in nodes {
        let names =
            if names.len() == live().count() { "every node".to_owned() } else { names.join(", ") };
        text += &format!("failover time of {names}: {time}\n");
    }
    text
}

fn cluster_line(snapshot: &Snapshot, paint: Paint) -> String {
    let cluster = snapshot
        .cluster
        .as_ref()
        .map_or_else(|| "no cluster yet".to_owned(), |name| format!("cluster {name}"));
    let mut text = format!("\n{}, seen by {}, ", paint.strong(&cluster), snapshot.node);
    match (&snapshot.revision, &snapshot.digest) {
        (Some(revision), _) => text += &format!("runs {}", printable(&revision.short())),
        (None, Some(_)) => text += "runs an unnamed revision",
        (None, None) => text += "runs no revision yet",
    }
    if let Some(attempted) =
        snapshot.attempted.as_ref().filter(|it| Some(*it) != snapshot.revision.as_ref())
    {
        text += &format!(", newest is {}", printable(&attempted.short()));
    }
    if let Some(view) = &snapshot.view {
        if view.established {
            text +=
                &format!("; {} with {}", paint.good("quorum"), count(view.members.len(), "node"));
        }
        if !view.to_upgrade.is_empty() {
            text += &format!(
                "; new features wait until you upgrade {}",
                some(&view.to_upgrade, usize::MAX)
            );
        }
    }
    text.push('\n');
    for (name, reason) in snapshot.view.iter().flat_map(|view| &view.without_vote) {
        text += &format!("{name} has no vote: {reason}\n");
    }
    text
}

/// The paragraph that `--verbose` adds.
fn protocol_details(snapshot: &Snapshot) -> String {
    let Some(view) = &snapshot.view else { return "\nno view yet\n".to_owned() };
    let state = if view.established { "established" } else { "not established" };
    let mut text =
        format!("\nview {} with {}, {state}", view.number, count(view.members.len(), "node"));
    if let Some(level) = view.level {
        text += &format!("; level {level}");
    }
    if let Some(digest) = snapshot.digest {
        text += &format!("; digest {}", digest.short());
    }
    if !view.voters.is_empty() && view.without_vote.is_empty() {
        text += "; all nodes vote";
    }
    text += match snapshot.multicast {
        Some(true) => "; heartbeats by multicast",
        Some(false) => "; heartbeats by unicast",
        None => "",
    };
    text + "\n"
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = rows.collect();
    if rows.is_empty() { String::new() } else { format!("\n{}", columns("", header, &rows)) }
}
