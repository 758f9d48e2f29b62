//! Carries out the events of the comparison.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread::sleep;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use super::clients::SERIES;
use super::lab::Lab;
use super::rules::rows::{Event, SHORT, Service};
use super::server::PORT;
use super::settings::vip;
use crate::Fallible;
use crate::site::Site;
use pnet_packet::util::checksum;
use rendezvip_lab::now;
use rendezvip_stage::routers::shell;

const SECOND: Duration = Duration::from_secs(1);

/// Returns when a passing fault has ended, or a lasting one has begun.
pub(super) fn happen(event: Event, lab: &mut Lab) -> Fallible<()> {
    let owner = lab.preferred();
    let all = &lab.settings.order;
    let standbys = &all[1..];
    let site = &mut lab.site;
    match event {
        Event::Pause(span) => Ok(site.stage.cluster.segment.pause(owner, span)?),
        Event::SilentPort(span) => {
            site.block_port(owner)?;
            sleep(span);
            site.open_ports()
        }
        Event::SilentSwitch(span) => Ok(site.stage.cluster.segment.hiccup(span)?),
        Event::LinkDown(span) => {
            site.pull_cables(&[owner])?;
            sleep(span);
            site.plug_cables(&[owner])
        }
        Event::LooseCable(up) => loosen_cable(site, owner, up),
        Event::NoAddress(span) => site.remove_address(owner, span),
        Event::SwitchRestart(delay) => {
            // The ports go down one at a time. If the owner's were first, a peer could take over.
            site.pull_cables(standbys)?;
            site.pull_cables(&[owner])?;
            sleep(5 * SECOND);
            site.plug_cables(standbys)?;
            sleep(delay);
            site.plug_cables(&[owner])
        }
        Event::LostReplies => {
            site.stop_daemon(owner)?;
            sleep(2 * SECOND);
            drop_replies(site, 3 * SECOND)
        }
        Event::StrayAcks => {
            site.drain(owner)?;
            send_stray_acks(site)
        }
        Event::Drain => site.drain(owner),
        Event::Restart => {
            site.stop_daemon(owner)?;
            sleep(SECOND);
            site.start_daemon(owner)
        }
        Event::Crash => {
            site.kill_daemon(owner)?;
            sleep(SECOND);
            site.start_daemon(owner)
        }
        Event::Reboot => {
            site.shut_down(owner)?;
            sleep(SECOND);
            lab.boot(owner)
        }
        Event::Death => site.power_off(owner),
        Event::StandbyDeath => site.power_off(standbys[0]),
        Event::BlockedHeartbeats => site.filter_heartbeats(all),
        Event::ForgeDown => site.stop_forge(),
    }
}

/// Sets up what an event needs before the daemons start.
pub(super) fn prepare(event: Event, site: &Site) -> Fallible<()> {
    if event != Event::StrayAcks {
        return Ok(());
    }
    let firewall = format!(
        "nft 'table inet firewall {{ chain output {{ \
         type filter hook output priority 0; policy drop; oif lo accept; \
         ct state established,related accept; meta l4proto {{ 2, 58, 112 }} accept; \
         udp dport 7847 accept; tcp dport {PORT} accept; }}; }}'"
    );
    for node in site.stage.cluster.segment.nodes() {
        shell(node.host(), &firewall)?;
    }
    Ok(())
}

/// Pulls and plugs a cable for as long as a series of new clients lasts.
pub(super) fn loosen_cable(site: &Site, name: &str, up: Duration) -> Fallible<()> {
    let end = now() + SERIES;
    while now() < end {
        site.pull_cables(&[name])?;
        sleep(SHORT);
        site.plug_cables(&[name])?;
        sleep(up);
    }
    Ok(())
}

/// Drops the servers' packets at the clients' host. Only the busy clients expect any.
fn drop_replies(site: &Site, span: Duration) -> Fallible<()> {
    let host = site.stage.cluster.segment.client();
    let chain = format!("type filter hook input priority 0; tcp sport {PORT} drop;");
    shell(host, &format!("nft 'table inet loss {{ chain input {{ {chain} }}; }}'"))?;
    sleep(span);
    shell(host, "nft delete table inet loss")?;
    Ok(())
}

/// Sends ACKs that belong to no connection to a closed port of the active-active VIP.
fn send_stray_acks(site: &Site) -> Fallible<()> {
    const DISCARD_PORT: u16 = 9;
    let segment = &site.stage.cluster.segment;
    let socket =
        segment.client().run(|| Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP)))?;
    let target = SocketAddr::new(vip(Service::ActiveActive), DISCARD_PORT).into();
    socket.connect(&target)?;
    let from = socket.local_addr()?.as_socket_ipv4().ok_or("the client has no IPv4 address")?;
    let to = target.as_socket_ipv4().ok_or("the VIP is no IPv4 address")?;
    for port in 20_000..20_030 {
        socket.send(&ack((*from.ip(), port), (*to.ip(), to.port())))?;
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// A TCP header with only the ACK flag (RFC 9293, section 3.1).
fn ack((from, from_port): (Ipv4Addr, u16), (to, to_port): (Ipv4Addr, u16)) -> [u8; 20] {
    let mut header = [0; 20];
    header[..2].copy_from_slice(&from_port.to_be_bytes());
    header[2..4].copy_from_slice(&to_port.to_be_bytes());
    // The header's length, the flags and the window.
    header[12..16].copy_from_slice(&[0x50, 0x10, 4, 0]);
    let pseudo_header = [from.octets(), to.octets(), [0, 6, 0, 20]];
    let sum = checksum(&[pseudo_header.as_flattened(), &header].concat(), usize::MAX);
    header[16..18].copy_from_slice(&sum.to_be_bytes());
    header
}
