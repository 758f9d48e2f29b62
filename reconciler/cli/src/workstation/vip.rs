//! `rendezvip vip`: adds and removes a VIP by editing the manifests. `edit` checks and writes the
//! result.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::{Args, Subcommand};
use ipnet::IpNet;

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::edit::{Edit, HostWork, Kind, LISTED, Target, pool, refusal};
use crate::workstation::routers;
use rendezvip_agent::host::addresses::subnet;
use rendezvip_manifest::addresses::{self, MAX_VIPS};
use rendezvip_manifest::desired::Desired;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{HostName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// Add or remove a VIP, as a change to commit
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
    /// Remove an address with its DNS names, and its pool if that has no other
    Remove {
        /// The address
        vip: Vip,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// The address
    #[arg(required_unless_present = "from", conflicts_with = "from")]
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
            Self::Range(range) => range.vips(false).collect(),
        }
    }
}

/// Runs the command.
pub(crate) fn run(args: &VipCommand) -> Exit {
    let result = match &args.action {
        Action::Add(new) => add(&args.target, new),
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
    let name = chosen_pool(&edit.desired, args.pool.as_ref())?;
    let mut notes = Vec::new();
    let vip = match (args.vip, args.from) {
        (Some(vip), _) => vip,
        (None, Some(supply)) => {
            let vip = pick(&edit, supply)?;
            notes.push(format!("Picked {vip}. The repository does not know the addresses of other hosts or of DHCP."));
            vip
        }
        (None, None) => return Err(refusal("the address is missing", "name one, or add --from")),
    };
    if let Some(other) = pool_of(&edit.desired, vip) {
        let message =
            format!("{}: {vip} is already in pool {other}", edit.place(Kind::Pool, other.as_str()));
        return Err(refusal(message, "choose another address, or let --from pick one"));
    }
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

fn chosen_pool(desired: &Desired, wanted: Option<&PoolName>) -> Result<PoolName, Failure> {
    let pools: Vec<&PoolName> = desired.pools.keys().collect();
    let message = match (wanted, &pools[..]) {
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
fn pick(edit: &Edit, supply: Supply) -> Result<Vip, Failure> {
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
    let free = candidates.into_iter().find(|vip| !used.contains(&vip.address()) && !is_buggy(*vip));
    free.ok_or_else(|| {
        refusal("--from has no free address that can be a VIP", "name another network or range")
    })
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
