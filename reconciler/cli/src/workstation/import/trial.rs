//! `rendezvip import --try`: the imported cluster in namespaces, where each host fails once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::Serialize;

use super::{Format, steps};
use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::plan::Forecast;
use rendezvip_import::draft::{Draft, FailbackDraft, PoolDraft};
use rendezvip_lab::trial::networks::Carried;
use rendezvip_lab::trial::{MAX_HOSTS, Round, Setup, peers, run as play};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_types::columns::columns;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::count;
use rendezvip_types::vip::Vip;

/// Maximum number of VIPs in a trial.
const MAX_VIPS: usize = 256;

/// Maximum number of VIPs of one pool in a trial.
const MAX_VIPS_OF_POOL: usize = 16;

/// The interface of a pool that names none.
const INTERFACE: &str = "eth0";

/// How long a returning node waits. A trial waits for the return of every host.
const FAILBACK: Duration = Duration::from_secs(1);

/// A VIP in a round of the trial.
#[derive(Debug, Clone, Serialize)]
struct Row {
    vip: IpAddr,
    pool: PoolName,
    /// The host that served it before the failure; none at the start.
    before: Option<String>,
    /// The host that serves the VIP after the failure.
    after: Option<String>,
    /// Why nobody serves the VIP.
    reason: Option<String>,
    /// Whether a host should serve the VIP.
    expected: bool,
}

/// A round of the trial.
#[derive(Debug, Clone, Serialize)]
struct Shown {
    /// The dead host; none at the start.
    dead: Option<String>,
    vips: Vec<Row>,
}

#[derive(Serialize)]
struct Json<'a> {
    rounds: &'a [Shown],
    replaced: &'a [String],
    passed: bool,
}

/// Tries the cluster. `from` is the name of the present program.
pub fn run(mut draft: Draft, from: &str, format: Format) -> Exit {
    match attempt(&mut draft, from, format) {
        Ok(true) => Exit::Fine,
        Ok(false) => Exit::Bad,
        Err(error) => {
            eprintln!("{error}");
            Exit::Bad
        }
    }
}

/// The draft, unless it has too many hosts.
pub fn fits(draft: Draft) -> Result<Draft, Failure> {
    if draft.nodes.len() <= MAX_HOSTS {
        return Ok(draft);
    }
    let message =
        format!("a trial has at most {MAX_HOSTS} hosts, and this import has {}", draft.nodes.len());
    let help = "import without --try, and run `rendezvip plan` on the result: it shows the owner \
                and the successors of each VIP";
    Err(Failure::new("RV0655", message, help))
}

/// True if every VIP was served whenever a host could serve it.
fn attempt(draft: &mut Draft, from: &str, format: Format) -> Result<bool, String> {
    let replaced = replace(draft, from)?;
    let desired = desired(draft, from)?;
    let human = format == Format::Human;
    if human {
        terminal::print(&format!(
            "\nTrial: {} in namespaces of this machine; each fails once\n",
            count(draft.nodes.len(), "host")
        ));
    }
    let mut rounds = Vec::new();
    let mut tell = |round: &Round| {
        let shown = Shown { dead: round.dead.clone(), vips: rows(round, draft, &desired) };
        if human {
            terminal::print(&table(&shown));
        }
        rounds.push(shown);
    };
    let expected = |dead: Option<&str>| planned_owners(&desired, dead);
    play(&setup(draft, from, &desired), &expected, &mut tell).map_err(|error| error.to_string())?;
    let missing = rounds.iter().flat_map(|round| &round.vips).filter(|row| row.after.is_none());
    let (explained, broken): (Vec<&Row>, Vec<&Row>) = missing.partition(|row| !row.expected);
    let passed = broken.is_empty();
    if human {
        let verdict = match (passed, explained.is_empty()) {
            (true, true) => "\nEvery VIP was served at the start and after each failure.\n",
            (true, false) => {
                "\nEvery VIP was served whenever a host was left for it. The reasons are above.\n"
            }
            (false, _) => {
                "\nSome VIPs were not served although a host was left for them. Look at the reasons above before you move.\n"
            }
        };
        let replaced: String =
            replaced.iter().map(|one| format!("  {}\n", printable(one))).collect();
        terminal::print(&format!("{verdict}\nIn the trial\n{replaced}"));
    } else {
        let json =
            serde_json::to_string_pretty(&Json { rounds: &rounds, replaced: &replaced, passed });
        // Names, addresses and text always serialize.
        terminal::print(&(json.unwrap_or_default() + "\n"));
    }
    Ok(passed)
}

/// The owner of each VIP while all hosts but `dead` run.
fn planned_owners(desired: &Desired, dead: Option<&str>) -> BTreeMap<IpAddr, String> {
    let alive: BTreeSet<NodeName> =
        desired.nodes.keys().filter(|node| Some(node.as_str()) != dead).cloned().collect();
    Forecast::new(desired.clone(), Some(&alive)).owners_by_address()
}

/// The result of a round for each VIP, ordered by address.
fn rows(round: &Round, draft: &Draft, desired: &Desired) -> Vec<Row> {
    let planned = planned_owners(desired, round.dead.as_deref());
    let mut rows = Vec::new();
    for (name, pool) in &desired.pools {
        for vip in pool.addresses.iter().map(|vip| vip.address()) {
            let before = round.before.get(&vip).cloned();
            let after = round.after.get(&vip).cloned();
            let expected = planned.contains_key(&vip);
            let reason = match after {
                Some(_) => None,
                None if expected => round.notes.get(&vip).cloned(),
                None => draft.pools.get(name).map(|pool| steps::alone(draft, pool)),
            };
            rows.push(Row { vip, pool: name.clone(), before, after, reason, expected });
        }
    }
    rows.sort_by_key(|row| row.vip);
    rows
}

/// Replaces what a trial cannot have, and describes it.
fn replace(draft: &mut Draft, from: &str) -> Result<Vec<String>, String> {
    let mut replaced = vec![
        "The nodes reach each other over a network of their own, not at the addresses in nodes/."
            .to_owned(),
    ];
    let names = draft.pools.values().flat_map(PoolDraft::named_interfaces).map(ToString::to_string);
    let names: BTreeSet<String> = names.collect();
    let names = if names.is_empty() {
        INTERFACE.to_owned()
    } else {
        names.into_iter().collect::<Vec<_>>().join(", ")
    };
    replaced.push(format!(
        "Interfaces ({names}) are plain links with an address next to each VIP. There are no \
         VLANs, bonds or routers."
    ));
    if draft.kubernetes.take().is_some() {
        replaced.push("There is no Kubernetes, so every address counts as in use.".to_owned());
    }
    let mut checks: BTreeSet<String> =
        draft.hosts.values().flat_map(|host| host.checks.keys()).map(ToString::to_string).collect();
    for pool in draft.pools.values_mut() {
        pool.services = None;
        // No kube-proxy receives the packets here.
        pool.is_detached = false;
        let ports = std::mem::take(&mut pool.endpoint_ports);
        checks.extend(ports.iter().map(|port| format!("endpoint-{port}")));
    }
    if !checks.is_empty() {
        replaced.push(format!(
            "Health checks count as passing: {}.",
            checks.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    if draft.hosts.values().any(|host| !(host.acquired.is_empty() && host.released.is_empty())) {
        replaced.push("Hooks do not run.".to_owned());
    }
    if std::mem::take(&mut draft.has_tie_breaker) {
        for pool in draft.pools.values_mut() {
            pool.available = true;
        }
        replaced.push(
            "There is no git server, so `partition: available` stands in for `tieBreaker: git`."
                .to_owned(),
        );
    }
    replaced.push("VIPs return 1 s after their host, whatever `failback` says.".to_owned());
    let whole = desired(draft, from)?;
    let most = (MAX_VIPS / whole.pools.len().max(1)).clamp(1, MAX_VIPS_OF_POOL);
    for (name, pool) in &mut draft.pools {
        pool.failback = Some(FailbackDraft::After(FAILBACK));
        let Some(declared) =
            whole.pools.get(name).filter(|declared| declared.addresses.len() > most)
        else {
            continue;
        };
        let count = declared.addresses.len();
        let some = declared.addresses.iter().step_by(count.div_ceil(most));
        // Each subnet of an uplink must contain a VIP.
        if let Some(uplink) = &mut pool.uplink {
            uplink.subnets.retain(|subnet| some.clone().any(|vip| subnet.contains(&vip.address())));
            uplink.gateways.clear();
        }
        pool.uplink.take_if(|uplink| uplink.subnets.is_empty());
        pool.addresses = some.map(ToString::to_string).collect();
        replaced.push(format!("Pool {name} has {} of its {count} VIPs.", pool.addresses.len()));
    }
    let vips =
        whole.pools.values().flat_map(|pool| &pool.addresses).map(|vip| vip.address()).collect();
    let hosts: Vec<String> = draft.nodes.keys().map(ToString::to_string).collect();
    let peers = peers(hosts.iter().map(String::as_str), &vips);
    for (name, node) in &mut draft.nodes {
        if let Some(address) = peers.get(name.as_str()) {
            node.address = *address;
        }
    }
    Ok(replaced)
}

/// The manifests, without the node configurations.
fn manifests(draft: &Draft, from: &str) -> BTreeMap<String, String> {
    draft
        .files(from)
        .into_iter()
        .filter(|(path, _)| !path.starts_with("hosts/") && !path.starts_with("helm/"))
        .collect()
}

pub fn desired(draft: &Draft, from: &str) -> Result<Desired, String> {
    let files = manifests(draft, from)
        .into_iter()
        .map(|(path, text)| SourceFile { path, text: text.into_bytes() });
    let loaded = load(&files.collect::<Vec<_>>());
    loaded.desired.ok_or_else(|| {
        let found: Vec<String> =
            loaded.diagnostics.iter().map(|diagnostic| format!("\n  {diagnostic}")).collect();
        let message = format!("the import gives manifests that are not valid{}", found.concat());
        Failure::new("RV0654", message, "import without --try, and correct the files").to_string()
    })
}

fn setup(draft: &Draft, from: &str, desired: &Desired) -> Setup {
    let mut carried = Vec::new();
    for (name, pool) in &draft.pools {
        let selected: Vec<&NodeName> = draft
            .nodes
            .iter()
            .filter(|(_, node)| pool.selects(node))
            .map(|(name, _)| name)
            .collect();
        let mut by_interfaces: BTreeMap<BTreeMap<String, String>, BTreeSet<IpAddr>> =
            BTreeMap::new();
        for vip in desired.pools.get(name).into_iter().flat_map(|pool| &pool.addresses) {
            let interfaces = selected
                .iter()
                .map(|node| (node.to_string(), interface_of(pool, *vip, node)))
                .collect();
            by_interfaces.entry(interfaces).or_default().insert(vip.address());
        }
        carried.extend(
            by_interfaces.into_iter().map(|(interfaces, vips)| Carried { vips, interfaces }),
        );
    }
    let checks = |name: &NodeName| {
        let own = draft.hosts.get(name).into_iter().flat_map(|host| host.checks.keys());
        own.map(ToString::to_string).collect()
    };
    Setup {
        hosts: draft.nodes.keys().map(|name| (name.to_string(), checks(name))).collect(),
        carried,
        files: manifests(draft, from),
    }
}

/// The interface of a VIP on a node.
fn interface_of(pool: &PoolDraft, vip: Vip, node: &NodeName) -> String {
    let interface = match pool.carriers.get(&vip) {
        // A peer without a file probably has the same interface as the other hosts.
        Some(carriers) => carriers.get(node).or(carriers.values().next()),
        None => pool.interfaces.first(),
    };
    interface.map_or(INTERFACE, |name| name.as_str()).to_owned()
}

/// A round as a table.
fn table(round: &Shown) -> String {
    let name = |host: &Option<String>| host.clone().unwrap_or_else(|| "nobody".to_owned());
    let mut rows = Vec::new();
    for row in &round.vips {
        let reason = match (&row.after, &row.reason) {
            (None, Some(reason)) => printable(reason).into_owned(),
            (None, None) => "no node gives a reason".to_owned(),
            (Some(_), _) => String::new(),
        };
        let vip = row.vip.to_string();
        rows.push([vip, row.pool.to_string(), name(&row.before), name(&row.after), reason]);
    }
    if let Some(dead) = &round.dead {
        let table = columns("  ", ["VIP", "POOL", "BEFORE", "AFTER", ""], &rows);
        return format!("\n{dead} fails\n{table}");
    }
    let rows: Vec<_> =
        rows.into_iter().map(|[vip, pool, _, after, reason]| [vip, pool, after, reason]).collect();
    format!("\nAt the start\n{}", columns("  ", ["VIP", "POOL", "SERVED BY", ""], &rows))
}
