//! `rendezvip why VIP`, or the name of a VIP: the ranking of the nodes for one VIP, its latest
//! moves, and the node that serves a client.

mod past;

use std::str::FromStr;

use clap::Args;

use crate::observe::status_source::StatusSourceArgs;
use crate::shared::args::Format;
use crate::shared::cells::{described, joined, name};
use crate::shared::exit::Exit;
use crate::shared::paint::Paint;
use crate::terminal;
use rendezvip_agent::shared::state::VipExplanation;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::services::is_service_name;
use rendezvip_placement::senders;
use rendezvip_placement::spread::Client;
use rendezvip_status::services::ServiceStatus;
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::columns::columns;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::HostName;
use rendezvip_types::vip::Vip;

/// Show why a VIP is on its node: the ranking of all nodes, and the latest moves
#[derive(Debug, Args)]
pub(crate) struct Why {
    /// The address, its name in the repository, such as shop.example.com, or a Kubernetes Service,
    /// such as shop/web
    #[arg(value_name = "VIP|NAME")]
    vip: Subject,
    /// Name the node that serves this client, such as 198.51.100.7 or one of its TCP connections,
    /// 198.51.100.7:40312
    #[arg(long, value_name = "ADDRESS[:PORT]")]
    client: Option<Client>,
    /// Say who had the VIP at this time, since when and why: an age such as `12h`, or
    /// `2026-12-21T03:00:00Z`. Exits with 1 if the history does not tell
    #[arg(long, value_name = "TIME", value_parser = past::time, conflicts_with = "client")]
    at: Option<WallTime>,
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The VIPs that somebody asks about.
#[derive(Debug, Clone)]
enum Subject {
    Vip(Vip),
    /// All VIPs with this name: one of each family, or several that share the clients.
    Name(HostName),
    /// The addresses of a Kubernetes Service.
    Service(String),
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let reason = match text.parse() {
            Ok(vip) => return Ok(Self::Vip(vip)),
            Err(reason) => reason,
        };
        if is_service_name(text) {
            return Ok(Self::Service(text.to_owned()));
        }
        // DNS does not tell upper from lower case, and its own tools end a name with a dot.
        let name = text.strip_suffix('.').unwrap_or(text).to_lowercase();
        HostName::new(&name).map(Self::Name).map_err(|no_name| format!("{reason}; {no_name}"))
    }
}

/// Runs the command.
pub(crate) fn run(args: &Why) -> Exit {
    explain(args).unwrap_or_else(|error| terminal::fail(&error))
}

fn explain(args: &Why) -> Result<Exit, CannotRun> {
    let source = args.source.open()?;
    source.check_seat()?;
    let vips = match &args.vip {
        Subject::Vip(vip) => vec![*vip],
        Subject::Name(name) => named(&source.status()?.0, name)?,
        Subject::Service(name) => print_service(&source.status()?.0, name, args.format)?,
    };
    if let Some(at) = args.at {
        return Ok(past::print(&source, &vips, at, args.format)?);
    }
    for (at, vip) in vips.into_iter().enumerate() {
        let (explanation, json) = source.explain(vip, args.client)?;
        let gap = if at > 0 { "\n" } else { "" };
        terminal::print(&match args.format {
            Format::Human => {
                gap.to_owned()
                    + &human(&explanation, source.now(explanation.at), Paint(terminal::colour()))
            }
            Format::Json => json.trim_end().to_owned() + "\n",
        });
    }
    Ok(Exit::Fine)
}

/// Prints the state of a Service. Returns those of its addresses that have a ranking.
fn print_service(snapshot: &Snapshot, name: &str, format: Format) -> Result<Vec<Vip>, Failure> {
    let Some(service) = snapshot.known_services().iter().find(|it| it.name == name) else {
        let help = if snapshot.services.is_some() {
            "`rendezvip status` lists the Services; check the type and `loadBalancerClass`"
        } else {
            "the node needs `kubernetes` in its configuration, and must reach the API server"
        };
        return Err(Failure::new("RV0609", format!("the status has no Service {name}"), help));
    };
    terminal::print(&match format {
        Format::Human => service_in_words(service) + &seats_of(snapshot, name),
        Format::Json => format!("{}\n", serde_json::json!({ "service": service })),
    });
    let listed = snapshot.vips.iter().map(|row| row.vip);
    Ok(listed.filter(|vip| service.addresses.contains(vip)).collect())
}

fn service_in_words(service: &ServiceStatus) -> String {
    let mut text = format!("Service {} with policy {} ", service.name, service.policy);
    if service.addresses.is_empty() {
        text += "is pending";
    } else {
        let addresses: Vec<String> = service.addresses.iter().map(Vip::to_string).collect();
        text += &format!("has {}", addresses.join(" and "));
        if let Some(pool) = &service.pool {
            text += &format!(" of pool {pool}");
        }
    }
    if !service.note().is_empty() {
        text += &format!(": {}", service.note());
    }
    let mut text = format!("{}\n", printable(&text));
    for (pool, reason) in &service.excluded_by {
        text += &format!("  pool {} {}\n", printable(pool), printable(reason));
    }
    if let Some(kept) = &service.kept {
        text += &format!("It keeps its address, although {}\n", printable(kept));
    }
    text
}

/// A line for each seat that a Local Service needs.
fn seats_of(snapshot: &Snapshot, service: &str) -> String {
    let Some(roster) = &snapshot.roster else { return String::new() };
    let needed = roster.needed_by.iter().filter(|(_, names)| names.iter().any(|it| it == service));
    needed.filter_map(|(node, _)| roster.purpose(node)).map(|line| line + "\n").collect()
}

/// The VIPs with this name.
fn named(snapshot: &Snapshot, name: &HostName) -> Result<Vec<Vip>, Failure> {
    let vips = snapshot.vips.iter().filter(|vip| vip.names.contains(name));
    let vips: Vec<Vip> = vips.map(|vip| vip.vip).collect();
    if vips.is_empty() {
        let help = "`rendezvip status` lists all VIPs, and `spec.names` of a pool gives them names";
        return Err(Failure::new("RV0609", format!("no VIP has the name {name}"), help));
    }
    Ok(vips)
}

/// The first lines: where the VIP is, how it came there, and the next step if it has no owner.
fn answer(explanation: &VipExplanation, now: WallTime, paint: Paint) -> String {
    let status = &explanation.status;
    let since = now.age_of(status.since);
    let mut text = format!("{} of pool {} ", paint.strong(&status.vip.to_string()), status.pool);
    text += &match &status.actual {
        Some(owner) => format!("has been on {owner} for {since}"),
        None => paint.bad(&format!("has had no known owner for {since}")),
    };
    if let Some(next) = &status.desired
        && status.state == VipState::Moving
    {
        text += &format!(", and is moving to {next}");
    }
    text += ".\n";
    if let Some(planned) = &status.planned {
        text += &format!("Its planned owner is {planned}");
        if let Some(cause) = &status.because {
            text += &format!(", but {}", printable(cause));
        }
        text += if status.by_design { ". That is by design.\n" } else { ".\n" };
    }
    if let Some(last) = explanation.moves.last()
        && last.to == status.actual
        && last.to != last.from
        && let (Some(from), Some(to)) = (&last.from, &last.to)
    {
        let at = last.at.whole_second();
        text += &format!("{to} took over from {from} at {at} ({}).\n", printable(&last.cause));
    }
    if let Some(note) = &status.note {
        let reason = printable(note.reason.as_str());
        text += &format!("{}\n", printable(&note.message));
        text += &format!("Next: `rendezvip explain {reason}` has the remedy.\n");
    } else if status.desired.is_none() {
        text += if explanation.ranking.iter().any(|rank| rank.eligible) {
            "This node cannot choose an owner.\n\
             Next: check its quorum with `rendezvip status`, and ask a peer.\n"
        } else {
            "No node is eligible.\nNext: remove one of the reasons below.\n"
        };
    }
    text
}

/// The explanation as text.
pub(crate) fn human(explanation: &VipExplanation, now: WallTime, paint: Paint) -> String {
    let status = &explanation.status;
    let mut text = answer(explanation, now, paint);
    if let Some(kind) = explanation.kind {
        text += &format!("kind: {kind}\n");
    }
    if !status.names.is_empty() {
        text += &format!("names: {}\n", joined(&status.names));
    }
    if !explanation.about.is_empty() {
        text += &format!("{}: {}\n", status.pool, described(&explanation.about));
    }
    if !explanation.shares.is_empty() {
        text +=
            &format!("answers: {}; serves: {}\n", name(status.actual.as_ref()), explanation.shares);
    }
    if let (Some(owner), [_, ..]) = (&status.actual, &explanation.sends_to[..]) {
        let networks = senders::in_words(&explanation.sends_to);
        text += &format!("new connections of {owner} itself to {networks} leave from it\n");
    }
    if let Some(served) = &explanation.client {
        let server = served
            .server
            .as_ref()
            .map_or_else(|| "no node".to_owned(), |node| paint.strong(node.as_str()));
        text += &format!("{} is served by {server}", served.client);
        text += if served.tcp_by_port {
            ", except for TCP: name a port, as each connection has its own node\n"
        } else {
            "\n"
        };
        // The moves are oldest first.
        let former = explanation.moves.last().and_then(|last| last.from.as_ref());
        if let Some(former) = former.filter(|former| served.server.as_ref() != Some(*former)) {
            text += &format!(
                "a connection that it opened before the last move may still be open on {former}\n"
            );
        }
    }
    let rows: Vec<[String; 3]> = explanation
        .ranking
        .iter()
        .map(|rank| {
            let eligible = if rank.eligible { paint.good("yes") } else { paint.bad("no") };
            [rank.node.to_string(), eligible, printable(&rank.reason).into_owned()]
        })
        .collect();
    if !rows.is_empty() {
        text += &format!("\n{}", columns("", ["NODE", "ELIGIBLE", "REASON"], &rows));
    }
    let rows: Vec<[String; 4]> = explanation
        .moves
        .iter()
        .rev()
        .map(|change| {
            let at = format!("{} ago", now.age_of(change.at));
            let [from, to] = [&change.from, &change.to].map(|node| name(node.as_ref()).to_owned());
            [at, from, to, printable(&change.cause).into_owned()]
        })
        .collect();
    if !rows.is_empty() {
        text += &format!("\n{}", columns("", ["MOVED", "FROM", "TO", "CAUSE"], &rows));
    }
    text
}
