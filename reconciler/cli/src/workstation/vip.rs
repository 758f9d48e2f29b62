//! `rendezvip vip`: adds, moves and removes a VIP by editing the manifests. `edit` checks and writes
//! the result.

mod between_pools;

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::{Args, Subcommand};
use ipnet::IpNet;

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::edit::{Edit, HostWork, Kind, LISTED, Target, Team, pool, refusal};
use crate::workstation::routers;
use rendezvip_agent::host::addresses::subnet;
use rendezvip_manifest::addresses::{self, MAX_VIPS};
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_manifest::kinds::API_VERSION;
use rendezvip_manifest::{SourceFile, borders};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{HostName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;
use rendezvip_types::yaml::scalar;

/// Add or remove a VIP, or move it to another pool, as a change to commit
///
/// Edits the manifests and keeps their comments. Prints the moves, and the commands that apply the
/// change.
#[derive(Debug, Args)]
pub(crate) struct VipCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add an address to a pool, or pick a free one
    Add(Add),
    /// Move addresses to another pool or to a new one, or rename a pool
    Move(between_pools::Move),
    /// Remove an address with its DNS names, and its pool if that has no other
    Remove {
        /// The address
        vip: Vip,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// The address [default: in the directory of a team, its first free one]
    #[arg(conflicts_with = "from")]
    vip: Option<Vip>,
    /// Pick the first address of this network or range that no pool, node or gateway uses
    #[arg(long, value_name = "CIDR|RANGE", value_parser = Supply::parse)]
    from: Option<Supply>,
    /// The pool [default: the only one]
    #[arg(long)]
    pool: Option<PoolName>,
    /// A name of the VIP in DNS; repeat the option for more
    #[arg(long)]
    name: Vec<HostName>,
}

/// The addresses of `--from`.
#[derive(Debug, Clone, Copy)]
enum Supply {
    Network(IpNet),
    Range(addresses::Range),
}

impl Supply {
    fn parse(text: &str) -> Result<Self, String> {
        // A network may be larger than any entry of a pool, such as a /64.
        if let Ok(network) = text.parse::<IpNet>()
            && network == network.trunc()
        {
            return Ok(Self::Network(network));
        }
        addresses::parse(text)
            .map(Self::Range)
            .map_err(|fault| format!("{}; {}", fault.message, fault.help))
    }

    /// The first addresses, which are more than a repository can use.
    fn candidates(self) -> Vec<Vip> {
        match self {
            Self::Network(network) => {
                network.hosts().take(2 * MAX_VIPS).filter_map(|it| Vip::new(it).ok()).collect()
            }
            Self::Range(range) => range.vips(false).take(2 * MAX_VIPS).collect(),
        }
    }
}

/// Runs the command.
pub(crate) fn run(args: &VipCommand) -> Exit {
    let result = match &args.action {
        Action::Add(new) => add(&args.target, new),
        Action::Move(moved) => between_pools::run(&args.target, moved),
        Action::Remove { vip } => remove(&args.target, *vip),
    };
    match result {
        Ok(()) => Exit::Fine,
        Err(failure) => terminal::fail(&failure),
    }
}

fn add(target: &Target, args: &Add) -> Result<(), Failure> {
    let mut edit = Edit::open_where(target, &"the VIP", |desired| {
        args.pool.as_ref().is_some_and(|pool| desired.pools.contains_key(pool))
    })?;
    let team = edit.team();
    let mut notes = Vec::new();
    let vip = match args.vip {
        Some(vip) => vip,
        None => {
            let vip = free_address(&edit, args.from, team.as_ref())?;
            notes.push(format!("Picked {vip}. The repository does not know the addresses of other hosts or of DHCP."));
            vip
        }
    };
    if let Some(other) = pool_of(&edit.desired, vip) {
        let message =
            format!("{}: {vip} is already in pool {other}", edit.place(Kind::Pool, other.as_str()));
        return Err(refusal(message, "choose another address, or let --from pick one"));
    }
    let is_usable = |pool: &Pool| {
        team.as_ref().is_none_or(|it| borders::of_pool(&pool.about) == Some(it.name.as_str()))
    };
    let pools = edit.desired.pools.iter().filter(|(_, pool)| is_usable(pool));
    let pools: Vec<&PoolName> = pools.map(|(name, _)| name).collect();
    if pools.is_empty()
        && let Some(team) = team
    {
        return add_first(edit, &team, vip, args, &notes);
    }
    let name = chosen_pool(&pools, args.pool.as_ref())?;
    if is_buggy(vip) && pool::avoids_buggy(&edit.read(Kind::Pool, name.as_str())?.1) {
        return Err(refusal(
            format!("pool {name} has `avoidBuggyIPs`, so it would skip {vip}"),
            "choose another address",
        ));
    }
    refuse_second_instance(&edit, &name)?;
    edit.change(Kind::Pool, name.as_str(), |document| pool::add(document, vip, &args.name))?;
    if let Some(pool) = edit.desired.pools.get_mut(&name) {
        pool.addresses.push(vip);
        pool.addresses.sort_unstable();
        if !args.name.is_empty() {
            pool.names.insert(vip, args.name.clone());
        }
    }
    edit.finish(&format!("Add {vip} to pool {name}"), &notes, &HostWork::None)
}

/// The first free address of `--from`, or else of the team's ranges.
fn free_address(edit: &Edit, from: Option<Supply>, team: Option<&Team>) -> Result<Vip, Failure> {
    match (from, team) {
        (Some(supply), _) => pick(edit, supply).ok_or_else(|| {
            refusal("--from has no free address that can be a VIP", "name another network or range")
        }),
        (None, Some(Team { name, border, .. })) => {
            let free = border.addresses.iter().find_map(|range| pick(edit, Supply::Range(*range)));
            free.ok_or_else(|| {
                let ranges = border.ranges_in_words(LISTED);
                let message = format!("border {name} has no free address in {ranges}");
                refusal(message, "ask those who maintain the Cluster for another range")
            })
        }
        (None, None) => Err(refusal("the address is missing", "name one, or add --from")),
    }
}

/// Creates the first pool of a team.
fn add_first(
    mut edit: Edit,
    team: &Team,
    vip: Vip,
    args: &Add,
    notes: &[String],
) -> Result<(), Failure> {
    let name = args.pool.as_ref().unwrap_or(&team.name);
    let mut text = format!(
        "apiVersion: {API_VERSION}\nkind: VipPool\nmetadata:\n  name: {}\nspec:\n  addresses:\n    - {}\n",
        scalar(name.as_str()),
        scalar(&vip.to_string()),
    );
    if !args.name.is_empty() {
        let names: Vec<String> = args.name.iter().map(|name| scalar(name.as_str())).collect();
        text += &format!("  names:\n    {}: [{}]\n", scalar(&vip.to_string()), names.join(", "));
    }
    let file = SourceFile { path: format!("{}/{name}.yaml", team.directory), text: text.into() };
    edit.declare(file)?;
    edit.finish(&format!("Add {vip} to the new pool {name}"), notes, &HostWork::None)
}

/// Refuses a further VIP whose owner would start a single-instance service again. The command does
/// not change `together` itself, because that can move the running instance.
fn refuse_second_instance(edit: &Edit, name: &PoolName) -> Result<(), Failure> {
    let pool = &edit.desired.pools[name];
    if !pool.single_instance || pool.together {
        return Ok(());
    }
    let message = format!(
        "{}: pool {name} has `singleInstance`, and the new VIP could get another owner",
        edit.place(Kind::Pool, name.as_str())
    );
    Err(refusal(
        message,
        "remove `together: false` first; `rendezvip plan` shows if that moves the pool",
    ))
}

fn chosen_pool(pools: &[&PoolName], wanted: Option<&PoolName>) -> Result<PoolName, Failure> {
    let message = match (wanted, pools) {
        (_, []) => {
            return Err(refusal(
                "no pool is declared",
                "add a file with `kind: VipPool` and the first address",
            ));
        }
        (None, [only]) => return Ok((*only).clone()),
        (Some(name), _) if pools.contains(&name) => return Ok(name.clone()),
        (Some(name), _) => {
            format!("{name} is not a declared pool, and a new one needs a file of its own")
        }
        (None, _) => "several pools are declared".to_owned(),
    };
    Err(refusal(message, format!("name one with --pool: {}", some(pools, LISTED))))
}

/// The first free address. All clusters of the directory count, because they may share a segment.
fn pick(edit: &Edit, supply: Supply) -> Option<Vip> {
    let nodes: Vec<IpAddr> = edit
        .clusters()
        .flat_map(|it| it.nodes.values())
        .flat_map(|node| node.addresses())
        .collect();
    let candidates = supply.candidates();
    let mut subnets = BTreeSet::new();
    let mut used: BTreeSet<IpAddr> = nodes.iter().copied().collect();
    if let Some(status) = edit.status() {
        let seats = status.roster.iter().flat_map(|roster| roster.seats.values());
        used.extend(seats.map(|seat| seat.address.ip()));
        used.extend(status.members.iter().flat_map(|member| &member.gateways));
        subnets.extend(status.members.iter().flat_map(|member| member.subnets.values().flatten()));
    }
    if let Supply::Network(network) = supply
        && is_subnet(network, &nodes, &subnets)
    {
        subnets.insert(network);
    }
    if let Some(first) = candidates.first() {
        subnets.insert(routers::subnet_of(first.address(), &subnets));
    }
    for desired in edit.clusters() {
        used.extend(routers::likely(desired, &subnets).into_keys());
        for pool in desired.pools.values() {
            used.extend(pool.addresses.iter().map(|vip| vip.address()));
        }
    }
    let uplinks = edit.desired.pools.values().filter_map(|pool| pool.uplink.as_ref());
    subnets.extend(uplinks.flat_map(|uplink| &uplink.subnets));
    used.extend(subnets.iter().flat_map(subnet::reserved).map(|(address, _)| address));
    candidates.into_iter().find(|vip| !used.contains(&vip.address()) && !is_buggy(*vip))
}

/// Whether a network is a subnet with a router of its own, and not only a part of a larger one.
fn is_subnet(network: IpNet, nodes: &[IpAddr], known: &BTreeSet<IpNet>) -> bool {
    let has_node = |subnet: IpNet| nodes.iter().any(|node| subnet.contains(node));
    let around = routers::subnet_of(network.addr(), known);
    let is_part = has_node(around) || known.contains(&around);
    let has_room = network.max_prefix_len() - network.prefix_len() > 2;
    has_node(network) || (!is_part && has_room)
}

/// Whether some equipment takes the address for that of a network or a broadcast.
fn is_buggy(vip: Vip) -> bool {
    matches!(vip.address(), IpAddr::V4(address) if matches!(address.octets()[3], 0 | 255))
}

fn pool_of(desired: &Desired, vip: Vip) -> Option<PoolName> {
    desired
        .pools
        .iter()
        .find(|(_, pool)| pool.addresses.contains(&vip))
        .map(|(name, _)| name.clone())
}

fn remove(target: &Target, vip: Vip) -> Result<(), Failure> {
    let mut edit = Edit::open_where(target, &vip, |desired| pool_of(desired, vip).is_some())?;
    let Some(name) = pool_of(&edit.desired, vip) else {
        return Err(refusal(
            format!("{vip} is not a declared VIP"),
            "`rendezvip plan` lists the VIPs",
        ));
    };
    if edit.desired.vips() == 1 && !edit.desired.cluster.allow_empty {
        let message = format!("{vip} is the last VIP, so the nodes would refuse the commit");
        return Err(refusal(message, "set `spec.allowEmpty: true` in the Cluster first"));
    }
    let mut notes = Vec::new();
    if let Some(pool) = edit.desired.pools.get_mut(&name)
        && pool.addresses.len() > 1
    {
        pool.addresses.retain(|other| *other != vip);
        pool.names.remove(&vip);
        edit.change(Kind::Pool, name.as_str(), |document| pool::remove(document, vip))?;
    } else {
        edit.desired.pools.remove(&name);
        edit.delete(Kind::Pool, name.as_str())?;
        notes.push(format!("Pool {name} had no other VIP, and is removed too."));
    }
    edit.accept_removal(vip);
    edit.finish(&format!("Remove {vip} from pool {name}"), &notes, &HostWork::None)
}
