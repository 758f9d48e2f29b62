//! Finds pools whose VIPs cannot be attached as declared.
//!
//! In: the drafts of all pools and nodes, the addresses of each pool. Out: problems. Not here: a
//! single field (`kinds`).

use super::check::{NextHop, Probe};
use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::NodeDraft;
use super::kinds::vip_pool::{Attach, Draft, Spread};
use rendezvip_types::vip::Vip;

/// Checks a pool with these VIPs.
pub(super) fn check(pool: &Draft, vips: &[Vip], nodes: &[NodeDraft], out: &mut Vec<Diagnostic>) {
    warn_of_link_local_vips(pool, vips, out);
    let name = quoted(&pool.written_name);
    let fields = &pool.fields;
    let mut report = |place: &Location, message: String, help: &str| {
        out.push(Diagnostic::new(Code::BadAttachment, &place.file, place.span, message).help(help));
    };
    let is_on_interface = fields.attach == Attach::Interface && fields.spread == Spread::None;
    let help = "remove `attach` and `spread`, or give these VIPs a pool of their own";
    if let Some(vip) = vips.iter().find(|vip| vip.is_link_local()) {
        if fields.interfaces.is_empty() {
            let message = format!("`{vip}` is link-local, and pool {name} names no interface");
            report(
                &pool.addresses_place,
                message,
                "add `interfaces`: the first one carries link-local VIPs",
            );
        } else if !is_on_interface {
            report(
                &pool.addresses_place,
                format!("`{vip}` is link-local, so it must be on an interface"),
                help,
            );
        }
    }
    let Some((uplink, place)) = fields.uplink.as_ref().zip(pool.uplink_place.as_ref()) else {
        return;
    };
    let nodes = nodes
        .iter()
        .filter(|node| node.address_place.is_some())
        .map(|node| node.fields.address.ip());
    if !is_on_interface {
        report(
            place,
            format!("pool {name} has an uplink, so its VIPs must be on an interface"),
            help,
        );
    } else if let Some((message, help)) = uplink.mistake(vips, nodes) {
        report(place, message, help);
    } else {
        warn_of_next_hops(pool, place, out);
    }
}

/// Warns of a pool that seems to have a link-local VIP for each of several interfaces.
fn warn_of_link_local_vips(pool: &Draft, vips: &[Vip], out: &mut Vec<Diagnostic>) {
    let [first, second, ..] = &pool.fields.interfaces[..] else { return };
    let Some(vip) = vips.iter().filter(|vip| vip.is_link_local()).nth(1) else { return };
    let place = &pool.addresses_place;
    let message = format!("`{first}` carries all link-local VIPs of the pool, also `{vip}`");
    let help = format!("give a link-local VIP for `{second}` a pool of its own");
    let warning = Diagnostic::new(Code::LinkLocalsTogether, &place.file, place.span, message);
    out.push(warning.help(help));
}

/// Warns of checks that ask a neighbour of the uplink on another interface.
fn warn_of_next_hops(pool: &Draft, place: &Location, out: &mut Vec<Diagnostic>) {
    let Some(uplink) = &pool.fields.uplink else { return };
    for check in pool.fields.checks.values() {
        let Probe::NextHop(NextHop::On(address, interface)) = &check.probe else { continue };
        // A link-local gateway such as fe80::1 may also exist on the pool's other interfaces.
        let is_gateway =
            uplink.gateways.contains(address) && !pool.fields.interfaces.contains(interface);
        if *interface != uplink.interface && (uplink.holds(*address) || is_gateway) {
            let message = format!(
                "a check asks `{address}` on `{interface}`, but the uplink is `{}`",
                uplink.interface
            );
            let help =
                format!("write `nextHop: {address}%{}`, or correct the uplink", uplink.interface);
            out.push(
                Diagnostic::new(Code::CheckBesideUplink, &place.file, place.span, message)
                    .help(help),
            );
        }
    }
}
