//! Measures what changes a cluster: a push on its way to the wire and to the status branch, and
//! the operator's orders.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::thread;
use std::time::Duration;

use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::repository::STATUS;
use rendezvip_lab::{LabError, now};

use crate::Options;
use crate::calls::on_node;
use crate::lab::step;
use crate::meter::Outcome;
use crate::shape::pool_head;
use crate::site::{PATIENCE, Site};
use crate::table::{TO_THE_BRANCH, TO_THE_WIRE};

/// Each order runs once, in this order. The last of a pair takes the first back.
pub(crate) const ORDERS: [&str; 6] =
    ["reconcile", "undo --yes", "rollout pass", "rollout hold", "drain --wait", "resume"];

pub(crate) fn measure(
    options: &Options,
    site: &mut Site,
    add: &mut impl FnMut(&str, Outcome),
) -> Result<(), LabError> {
    let has_orders = ORDERS.iter().any(|order| options.wants(order));
    if !has_orders && !options.wants(TO_THE_WIRE) && !options.wants(TO_THE_BRANCH) {
        return Ok(());
    }
    push(site, add)?;
    if has_orders {
        let target = step("watch the daemons", site.whole_target())?;
        for order in ORDERS {
            step("wait for the daemons", target.wait_until_idle())?;
            add(order, target.measure(|| on_node(&target, order)));
        }
        step("end the hold", on_node(&target, "rollout pass"))?;
    }
    Ok(())
}

fn until(condition: impl Fn() -> bool) -> io::Result<u64> {
    let start = now();
    while !condition() {
        if now().since(start) > PATIENCE {
            return Err(io::ErrorKind::TimedOut.into());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(0)
}

/// Pushes a pool with one VIP, and tells a node to fetch, as a webhook does.
fn push(site: &Site, add: &mut impl FnMut(&str, Outcome)) -> Result<(), LabError> {
    let repository = &site.cluster.repository;
    let segment = &site.cluster.segment;
    let path = |number: u8| format!("pools/more-{number}.yaml");
    let number = (1..=u8::MAX).find(|it| !repository.clone_dir().join(path(*it)).exists());
    let number = number.unwrap_or_default();
    let vip = IpAddr::from(Ipv4Addr::new(10, 99, 16, number));
    let bystander = Bystander::start(segment.bystander(), "eth0", segment.bystander_addresses())?;
    bystander.pause(true);
    bystander.watch(&[vip].into());
    let target = step("watch the daemons", site.whole_target())?;
    let text = format!("{}  addresses: [{vip}]\n", pool_head(&format!("more-{number}")));
    repository.push("Add a pool", &[(&path(number), &text)])?;

    let start = now();
    let is_reported = || {
        let bare = git2::Repository::open_bare(repository.bare());
        bare.is_ok_and(|it| {
            it.revparse_single(&format!("{STATUS}:status/{}", path(number))).is_ok()
        })
    };
    let mut to_the_wire = Err(io::ErrorKind::NotFound.into());
    let to_the_branch = target.measure(|| {
        to_the_wire = target.measure(|| {
            on_node(&target, "reconcile")?;
            until(|| bystander.claims(start).iter().any(|seen| seen.claim.address == vip))
        });
        until(is_reported)
    });
    add(TO_THE_WIRE, to_the_wire);
    add(TO_THE_BRANCH, to_the_branch);
    Ok(())
}
