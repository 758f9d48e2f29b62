//! `rendezvip vip move`: puts VIPs into another pool, splits a pool, or renames it.
//!
//! The owner of a pool whose VIPs are together follows from its name. So a new pool gets `prefer`
//! if its name alone would move them.

use clap::Args;

use super::{pool_of, refuse_second_instance};
use crate::workstation::edit::pool::PREFER;
use crate::workstation::edit::{Edit, HostWork, Kind, LISTED, Target, pool, refusal};
use crate::workstation::plan::Forecast;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

#[derive(Debug, Args)]
pub(super) struct Move {
    /// Addresses, or the name of a pool to rename
    #[arg(value_name = "VIP|POOL", required = true)]
    what: Vec<String>,
    /// The pool that gets them. A new one has the settings of their present pool
    #[arg(long)]
    pool: PoolName,
}

pub(super) fn run(target: &Target, args: &Move) -> Result<(), Failure> {
    let mut edit = Edit::open_where(target, &args.what[0], |it| find(it, &args.what[0]).is_some())?;
    let before = edit.desired.clone();
    let to = &args.pool;
    let mut first = None;
    let mut notes = Vec::new();
    for what in &args.what {
        let Some((from, vip)) = find(&edit.desired, what) else {
            let pools = some(edit.desired.pools.keys(), LISTED);
            let help = format!("`rendezvip plan` lists the VIPs; pools: {pools}");
            return Err(refusal(format!("`{what}` is neither a declared VIP nor a pool"), help));
        };
        let addresses = &edit.desired.pools[&from].addresses;
        first = first.or(vip).or(addresses.first().copied());
        let is_new = !edit.desired.pools.contains_key(to);
        match vip {
            _ if from == *to => {
                return Err(refusal(
                    format!("{what} is already in pool {to}"),
                    "name another pool",
                ));
            }
            Some(vip) if !is_new => join(&mut edit, vip, &from, to)?,
            Some(vip) if addresses.len() > 1 => split(&mut edit, vip, &from, to)?,
            _ if is_new => rename(&mut edit, &from, to)?,
            _ => {
                let help = "choose a new name, or name the addresses that should join that pool";
                return Err(refusal(format!("pool {to} is already declared"), help));
            }
        }
    }
    if !before.pools.contains_key(to)
        && let Some(vip) = first
    {
        notes.extend(keep_owner(&mut edit, before, vip, to)?);
    }
    notes.push(format!("Metrics, hooks and systemd targets know these VIPs as pool {to} then."));
    let subject = format!("Move {} to pool {to}", some(&args.what, 3));
    edit.finish(&subject, &notes, &HostWork::None)
}

/// The pool, and the VIP if `what` is one.
fn find(desired: &Desired, what: &str) -> Option<(PoolName, Option<Vip>)> {
    if let Ok(vip) = what.parse() {
        return Some((pool_of(desired, vip)?, Some(vip)));
    }
    what.parse().ok().filter(|name| desired.pools.contains_key(name)).map(|name| (name, None))
}

fn rename(edit: &mut Edit, from: &PoolName, to: &PoolName) -> Result<(), Failure> {
    edit.reshape(from.as_str(), |document| pool::rename(document, to))?;
    let pool = edit.desired.pools.remove(from);
    edit.desired.pools.extend(pool.map(|pool| (to.clone(), pool)));
    Ok(())
}

fn split(edit: &mut Edit, vip: Vip, from: &PoolName, to: &PoolName) -> Result<(), Failure> {
    let own = take(edit, vip, from)?;
    edit.reshape(from.as_str(), |document| pool::split(document, vip, to))?;
    edit.desired.pools.insert(to.clone(), own);
    Ok(())
}

fn join(edit: &mut Edit, vip: Vip, from: &PoolName, to: &PoolName) -> Result<(), Failure> {
    refuse_second_instance(edit, to)?;
    refuse_bound_vips(edit, to)?;
    let mut own = take(edit, vip, from)?;
    if edit.desired.pools[from].addresses.is_empty() {
        edit.desired.pools.remove(from);
        edit.delete(Kind::Pool, from.as_str())?;
    } else {
        edit.change(Kind::Pool, from.as_str(), |document| pool::remove(document, vip))?;
    }
    let names = own.names.get(&vip).map_or(&[][..], Vec::as_slice);
    edit.change(Kind::Pool, to.as_str(), |document| pool::add(document, vip, names))?;
    if let Some(pool) = edit.desired.pools.get_mut(to) {
        pool.addresses.push(vip);
        pool.addresses.sort_unstable();
        pool.names.append(&mut own.names);
    }
    Ok(())
}

/// Takes a VIP out of its pool in the intended state. Returns a copy of the pool with only that VIP.
fn take(edit: &mut Edit, vip: Vip, from: &PoolName) -> Result<Pool, Failure> {
    refuse_bound_vips(edit, from)?;
    let pool = edit.desired.pools.get_mut(from).expect("the pool has the VIP");
    pool.addresses.retain(|other| *other != vip);
    let names = pool.names.remove_entry(&vip).into_iter().collect();
    Ok(Pool { addresses: vec![vip], names, ..pool.clone() })
}

/// Refuses a pool whose settings give each VIP more than an owner.
fn refuse_bound_vips(edit: &Edit, name: &PoolName) -> Result<(), Failure> {
    let pool = &edit.desired.pools[name];
    let setting = if pool.is_on_demand() {
        "services"
    } else if !pool.macs.is_empty() {
        "virtualMac"
    } else {
        return Ok(());
    };
    let place = edit.place(Kind::Pool, name.as_str());
    let message = format!("{place}: pool {name} has `{setting}`, which a VIP cannot take along");
    Err(refusal(message, "edit the files, and check the result with `rendezvip plan --running`"))
}

/// Lets the new pool `name` prefer the planned owner that its VIPs had. Returns a note if it does.
fn keep_owner(
    edit: &mut Edit,
    before: Desired,
    vip: Vip,
    name: &PoolName,
) -> Result<Option<String>, Failure> {
    let owner = |desired: Desired| -> Option<NodeName> {
        let forecast = Forecast::new(desired, None);
        forecast.placement.owner(forecast.ranking.index_of(vip)?).cloned()
    };
    let Some(former) = owner(before) else { return Ok(None) };
    if !edit.desired.pools[name].together || owner(edit.desired.clone()).as_ref() == Some(&former) {
        return Ok(None);
    }
    edit.change(Kind::Pool, name.as_str(), |document| document.put_first(PREFER, former.as_str()))?;
    if let Some(pool) = edit.desired.pools.get_mut(name) {
        pool.prefer.retain(|node| *node != former);
        pool.prefer.insert(0, former.clone());
    }
    Ok(Some(format!("Pool {name} prefers {former}, so that its VIPs stay there.")))
}
