//! `rendezvip move`: makes a node the preferred owner of a VIP or a pool by editing the manifests.
//!
//! `prefer` applies to a whole pool. So a VIP that is to move alone gets a pool of its own, with
//! the same settings.

use clap::Args;

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::edit::pool::PREFER;
use crate::workstation::edit::{Edit, HostWork, Kind, LISTED, Target, pool, refusal};
use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_manifest::uplink::Uplink;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// Move a VIP or a pool to a node, as a change to commit
///
/// Puts the node first in the pool's `prefer`, so other nodes still take over if it fails. A VIP
/// that shares its pool gets a pool of its own with the same settings, unless the pool has
/// `together: true`. Prints the moves, and the commands that apply the change.
#[derive(Debug, Args)]
pub(crate) struct Move {
    /// An address, or the name of a pool
    #[arg(value_name = "VIP|POOL")]
    what: String,
    /// The new owner
    node: NodeName,
    #[command(flatten)]
    target: Target,
}

/// Runs the command.
pub(crate) fn run(args: &Move) -> Exit {
    let help = "write the Node's name into `prefer` of the pool, or `kubectl cordon` the owner";
    let result = Edit::open(&args.target, &args.node)
        .and_then(|edit| edit.with_declared_nodes(help))
        .and_then(|edit| move_to(edit, &args.what, &args.node));
    match result {
        Ok(()) => Exit::Fine,
        Err(failure) => terminal::fail(&failure),
    }
}

fn move_to(mut edit: Edit, what: &str, node: &NodeName) -> Result<(), Failure> {
    let (name, pool, vip) = find(&edit, what)?;
    check(&mut edit, &name, &pool, node)?;
    if pool.prefer.first() == Some(node) {
        println!(
            "Nothing to change: pool {name} already prefers {node} in {}.",
            edit.place(Kind::Pool, name.as_str())
        );
        return Ok(());
    }
    let mut notes = Vec::new();
    let mut moved = pool.clone();
    moved.prefer.retain(|other| other != node);
    moved.prefer.insert(0, node.clone());
    let has_several = pool.addresses.len() > 1;
    match vip {
        Some(vip) if has_several && !pool.together => {
            check_split(&edit, &name, &pool, node)?;
            let own = own_name(&edit, &name, vip)?;
            edit.reshape(name.as_str(), |document| pool::split(document, vip, &own))?;
            edit.change(Kind::Pool, own.as_str(), |it| it.put_first(PREFER, node.as_str()))?;
            let mut rest = pool.clone();
            rest.addresses.retain(|other| *other != vip);
            moved.addresses = vec![vip];
            moved.names = rest.names.remove_entry(&vip).into_iter().collect();
            notes.push(format!(
                "{vip} now has its own pool, {own}. Metrics and systemd targets of pool {name} no longer cover it."
            ));
            edit.desired.pools.extend([(name, rest), (own, moved)]);
        }
        _ => {
            edit.change(Kind::Pool, name.as_str(), |document| {
                document.put_first(PREFER, node.as_str())
            })?;
            if vip.is_some() && has_several {
                notes.push(format!("Pool {name} keeps its VIPs together, so all of them move."));
            }
            edit.desired.pools.insert(name, moved);
        }
    }
    if !pool.health.is_empty() {
        notes.push(format!("{node} takes over only if it passes the pool's health checks."));
    }
    edit.finish(&format!("Move {what} to {node}"), &notes, &HostWork::None)
}

/// The pool, and the VIP if `what` is one.
fn find(edit: &Edit, what: &str) -> Result<(PoolName, Pool, Option<Vip>), Failure> {
    let vip = what.parse().ok().and_then(|address| Vip::new(address).ok());
    for (name, pool) in &edit.desired.pools {
        let is_meant = match vip {
            Some(vip) => pool.addresses.contains(&vip),
            None => name.as_str() == what,
        };
        if is_meant {
            return Ok((name.clone(), pool.clone(), vip));
        }
    }
    let pools = some(edit.desired.pools.keys(), LISTED);
    let help = format!("`rendezvip plan` lists the VIPs; pools: {pools}");
    Err(refusal(format!("`{what}` is neither a declared VIP nor a pool"), help))
}

/// Refuses a move that `prefer` would not cause.
fn check(edit: &mut Edit, name: &PoolName, pool: &Pool, node: &NodeName) -> Result<(), Failure> {
    let fields = edit.node(node)?.clone();
    let at_node = edit.place(Kind::Node, node.as_str());
    let at_pool = edit.place(Kind::Pool, name.as_str());
    if fields.weight == 0 {
        let help = "choose another node, or give it a weight above 0";
        return Err(refusal(format!("{at_node}: {node} is a witness"), help));
    }
    if fields.cordon {
        let help = format!("run `rendezvip node resume {node}` first");
        return Err(refusal(format!("{at_node}: {node} is cordoned"), help));
    }
    if !pool.selects(&fields) {
        let help = "choose another node, or give it the labels in `nodeSelector`";
        return Err(refusal(format!("{at_pool}: pool {name} does not select {node}"), help));
    }
    if pool.suspend {
        let help = "remove `suspend: true` first";
        return Err(refusal(format!("{at_pool}: pool {name} is suspended"), help));
    }
    // A node that has restarted stays a spare for such a pool, whatever `prefer` says.
    if pool.failback == Failback::Manual {
        let message = format!(
            "{at_pool}: pool {name} has `failback: manual`, so its VIPs stay with their owners"
        );
        let help =
            "drain the current owner with `rendezvip node drain`, or remove that setting first";
        return Err(refusal(message, help));
    }
    Ok(())
}

/// Refuses to split a pool with a setting that two pools cannot share.
fn check_split(edit: &Edit, name: &PoolName, pool: &Pool, node: &NodeName) -> Result<(), Failure> {
    let setting = if !pool.sends_to.is_empty() {
        "source"
    } else if pool.uplink.as_ref().is_some_and(|uplink| !is_in_one_subnet(pool, uplink)) {
        "uplink"
    } else {
        return Ok(());
    };
    let place = edit.place(Kind::Pool, name.as_str());
    let message =
        format!("{place}: pool {name} has `{setting}`, so one of its VIPs cannot move alone");
    Err(refusal(
        message,
        format!("move the whole pool with `rendezvip move {name} {node}`, or split it by hand"),
    ))
}

/// A free name for the pool of one VIP, such as `web-10-99-0-100`.
fn own_name(edit: &Edit, pool: &PoolName, vip: Vip) -> Result<PoolName, Failure> {
    let address = vip.to_string().replace(['.', ':'], "-");
    let names =
        [pool.as_str(), "vip"].map(|stem| format!("{stem}-{}", address.trim_end_matches('-')));
    let free = names
        .iter()
        .filter_map(|name| name.parse().ok())
        .find(|name| !edit.desired.pools.contains_key(name));
    free.ok_or_else(|| {
        refusal(
            format!("the name {} for the VIP's own pool is taken", names[1]),
            "rename that pool",
        )
    })
}

/// Whether both parts of a split pool would have a VIP in each subnet of the uplink.
fn is_in_one_subnet(pool: &Pool, uplink: &Uplink) -> bool {
    uplink.subnets.len() == 1 && pool.addresses.iter().all(|vip| uplink.holds(vip.address()))
}
