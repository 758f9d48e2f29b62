//! ARP and neighbour discovery on the simulated segments: the nodes' kernels, a client's cache, and
//! a foreign host.
//!
//! In: frames that engines send. Out: frames that engines receive, and the MAC address to which the
//! client sends for each VIP.
//! Not here: datagrams (`network`), the verdict on the client's cache (`verdict`).
//!
//! The client misses no frame while the switch works, and never asks again by itself. So only
//! announcements correct it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_announce::conflict::Claim;
use rendezvip_announce::frames::{announcement, question};
use rendezvip_announce::responder::answer;
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

use super::{Occurrence, World};
use crate::addresses::{Deaf, Identity, SEGMENTS, interface, interface_name, segment_of, vip};
use crate::clients::{LossyClient, Newcomer};
use crate::node::Trouble;
use crate::report::Breach;
use crate::site::Port;

/// The hosts on the segments.
pub(super) struct Neighbours {
    /// The interfaces of each node, and last those of the foreign host.
    interfaces: Vec<[LocalInterface; SEGMENTS]>,
    /// The client's cache.
    pub cache: BTreeMap<Vip, MacAddr>,
    pub newcomer: Newcomer,
    pub lossy: LossyClient,
    /// The caches of the hosts that ignore announcements.
    pub deaf: BTreeMap<(Deaf, Vip), MacAddr>,
    /// The switch's table: the host that last sent from each virtual MAC address on a segment.
    ports: BTreeMap<(usize, MacAddr), usize>,
    /// The index of the VIP that the foreign host has.
    pub stranger: Option<usize>,
}

impl Neighbours {
    pub(crate) fn new(nodes: usize) -> Self {
        let interfaces = (0..=nodes)
            .map(|host| std::array::from_fn(|segment| interface(host, segment)))
            .collect();
        Self {
            interfaces,
            cache: BTreeMap::new(),
            newcomer: Newcomer::default(),
            lossy: LossyClient::default(),
            deaf: BTreeMap::new(),
            ports: BTreeMap::new(),
            stranger: None,
        }
    }

    /// Another host takes this slot.
    pub(crate) fn replace_host(&mut self, node: usize, identity: &Identity) {
        self.interfaces[node] = std::array::from_fn(|segment| identity.interface(segment));
    }

    /// The MAC address of a host's own interface.
    pub(crate) fn mac_of(&self, host: usize, segment: usize) -> MacAddr {
        self.interfaces[host][segment].mac
    }

    /// The host that gets frames for a MAC address on a segment.
    pub(crate) fn host_at(&self, segment: usize, mac: MacAddr) -> Option<usize> {
        let own = self.interfaces.iter().position(|interfaces| interfaces[segment].mac == mac);
        own.or_else(|| self.ports.get(&(segment, mac)).copied())
    }
}

impl World {
    /// The interfaces of a node as its troubles leave them.
    pub(super) fn interfaces(&self, node: usize) -> Event {
        let troubles = &self.machines[node].troubles;
        if troubles.contains(&Trouble::NoInterfaces) {
            return Event::Interfaces(Default::default());
        }
        let now = |(segment, interface): (usize, &LocalInterface)| {
            let mut interface =
                LocalInterface { usable: self.has_carrier(node, segment), ..interface.clone() };
            if troubles.contains(&Trouble::Renumbered) {
                (interface.subnets, interface.own) = Default::default();
            }
            (interface_name(segment).clone(), interface)
        };
        Event::Interfaces(self.neighbours.interfaces[node].iter().enumerate().map(now).collect())
    }

    /// Whether frames pass between a host and a segment.
    pub(super) fn has_link(&self, host: usize, segment: usize) -> bool {
        let is_dead = self
            .machines
            .get(host)
            .is_some_and(|machine| machine.troubles.contains(&Trouble::DeadPort(segment)));
        !is_dead && self.has_carrier(host, segment) && (segment > 0 || self.network.forwards(host))
    }

    pub(super) fn has_carrier(&self, host: usize, segment: usize) -> bool {
        if segment == 0 && self.network.port(host) == Port::Down {
            return false;
        }
        self.machines
            .get(host)
            .is_none_or(|machine| !machine.troubles.contains(&Trouble::NoLink(segment)))
    }

    /// A daemon sends frames. Its fence drops those that claim a VIP for which the node may not
    /// answer.
    pub(super) fn transmit(&mut self, node: usize, frames: Vec<(InterfaceName, Vec<u8>)>) {
        for (name, bytes) in frames {
            let frame = Frame::parse(&bytes).expect("an engine sends valid frames");
            let kernel = &self.kernels[node];
            let is_fenced = |vip: Vip| {
                kernel.wanted.guarded.as_ref().is_some_and(|vips| vips.contains(&vip))
                    && !kernel.answers(self.now, vip)
            };
            let macs = &kernel.wanted.macs;
            let has_lease = self.now < kernel.until
                || (macs.may_be_alone.contains(&frame.source) && self.now < kernel.alone_until);
            let may_send = !macs.guarded.contains(&frame.source)
                || (macs.held.contains(&frame.source) && has_lease);
            let claimed = Claim::of(&name, &frame).map(|claim| claim.vip);
            if may_send && !claimed.is_some_and(is_fenced) {
                if let Some(vip) =
                    claimed.filter(|vip| vip.is_link_local() && name != *interface_name(0))
                {
                    self.breach(Breach::Unreached, vip, node);
                }
                self.switch(node, usize::from(name != *interface_name(0)), frame);
            }
        }
    }

    /// The foreign host announces its VIP for the last time, so that a node which missed it knows.
    /// False if there is none.
    pub(super) fn remove_stranger(&mut self) -> bool {
        if let Some(index) = self.neighbours.stranger {
            self.add_stranger(index);
        }
        self.neighbours.stranger.take().is_some()
    }

    /// The foreign host adds the VIP at this index unless it has one, and announces its VIP. No
    /// node misses its frames.
    pub(super) fn add_stranger(&mut self, index: usize) {
        let index = *self.neighbours.stranger.get_or_insert(index);
        let host = self.machines.len();
        let segment = segment_of(index);
        let what = Announcement {
            iface: interface_name(segment).clone(),
            vip: vip(index),
            form: Form::Request,
        };
        self.switch(host, segment, announcement(&what, &self.neighbours.interfaces[host][segment]));
    }

    /// A frame enters a segment.
    fn switch(&mut self, from: usize, segment: usize, frame: Frame) {
        if !self.has_link(from, segment) || self.now < self.network.silent_until {
            return;
        }
        if from < self.machines.len()
            && frame.source != self.neighbours.interfaces[from][segment].mac
        {
            self.neighbours.ports.insert((segment, frame.source), from);
        }
        let to_all = frame.destination.is_multicast();
        if let Some(claim) = Claim::of(interface_name(segment), &frame) {
            self.neighbours.newcomer.receive(segment, frame.destination, &claim);
            if to_all {
                self.neighbours.cache.insert(claim.vip, claim.mac);
                self.neighbours.lossy.receive(self.now, &claim);
            }
        }
        if from < self.machines.len() {
            for reply in self.deaf_replies(segment, &frame) {
                self.switch(self.machines.len(), segment, reply);
            }
        }
        let frame = Arc::new(frame);
        let hosts = self.machines.len() + usize::from(self.neighbours.stranger.is_some());
        for host in (0..hosts).filter(|host| *host != from) {
            if !to_all && self.neighbours.host_at(segment, frame.destination) != Some(host) {
                continue;
            }
            let is_stranger = from == self.machines.len();
            if let Some(delay) = if is_stranger {
                Some(Duration::ZERO)
            } else {
                self.network.carry(self.now, from, host).0
            } {
                self.after(delay, Occurrence::Frame { host, segment, frame: frame.clone() });
            }
        }
    }

    /// The newcomer asks all nodes for the VIP at an index, after a delay.
    pub(super) fn ask_as_newcomer(&mut self, delay: Duration, index: usize) {
        let segment = segment_of(index);
        let Some(frame) = question(vip(index), &Newcomer::interface(segment)) else { return };
        for host in 0..self.machines.len() {
            self.after(delay, Occurrence::Frame { host, segment, frame: frame.into() });
        }
    }

    /// A frame arrives at a host's kernel and at its daemon.
    pub(super) fn receive_frame(&mut self, host: usize, segment: usize, frame: &Frame) {
        if !self.has_link(host, segment) {
            return;
        }
        match self.machines.get_mut(host) {
            Some(machine) if machine.frozen_since.is_some() => {
                machine.queued_frames.push((segment, *frame))
            }
            _ => self.answer_as_kernel(host, segment, frame),
        }
        if host < self.machines.len() {
            self.step(
                host,
                Event::Frame {
                    interface: interface_name(segment).clone(),
                    bytes: frame.to_bytes(),
                },
            );
        }
    }

    /// The kernel of a woken guest answers the requests that waited, before its daemon can end the
    /// lease.
    pub(super) fn answer_queued_frames(&mut self, node: usize) {
        for (segment, frame) in std::mem::take(&mut self.machines[node].queued_frames) {
            self.answer_as_kernel(node, segment, &frame);
        }
    }

    /// The kernel answers for the addresses on its interface.
    fn answer_as_kernel(&mut self, host: usize, segment: usize, frame: &Frame) {
        let name = interface_name(segment);
        let holds = |asked: Vip| match self.kernels.get(host) {
            Some(kernel) => {
                kernel.answers(self.now, asked)
                    && !kernel.wanted.macs.vips.contains(&asked)
                    && kernel.wanted.vips.attachment(asked) == Some((name, Attach::Interface))
            }
            None => self.neighbours.stranger.is_some_and(|index| vip(index) == asked),
        };
        if let Some(reply) = answer(frame, &self.neighbours.interfaces[host][segment], holds) {
            self.switch(host, segment, reply);
        }
    }

    /// A guest migrates. The switch sends frames for its virtual MAC addresses to the old port
    /// until it sends from them again.
    pub(super) fn migrate(&mut self, node: usize) {
        self.neighbours.ports.retain(|_, host| *host != node);
        self.step(node, Event::PortChanged);
    }
}
