//! Hosts on the simulated segments that ignore announcements. They learn only from requests for
//! their own address.
//!
//! In: frames on a segment. Out: replies, and the MAC address to which each host sends for a VIP.
//! Not here: the ordinary client (`frames`), the verdict (`verdict`).
//!
//! Nodes always know the router. A cluster may forget the client, and a commit may drop the named
//! host. So these two have entries only during a trial.

use std::time::Duration;

use rendezvip_announce::frames::{Exchange, question};
use rendezvip_announce::responder::answer;
use rendezvip_engine::event::Event;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::{Body, Frame};

use super::{Occurrence, World};
use crate::addresses::{Deaf, SEGMENTS, interface_name, segment_of, vip};

impl World {
    /// The default gateways of each node.
    pub(super) fn routers(&self) -> Event {
        let on = |segment| {
            (
                interface_name(segment).clone(),
                Deaf::Router.interface(segment).own.iter().copied().collect(),
            )
        };
        let first = usize::from(self.site.is_some_and(|site| !site.has_gateway));
        Event::Routers((first..SEGMENTS).map(on).collect())
    }

    /// The replies of the deaf hosts to a frame.
    pub(super) fn deaf_replies(&mut self, segment: usize, frame: &Frame) -> Vec<Frame> {
        Deaf::ALL.into_iter().filter_map(|host| self.deaf_reply(host, segment, frame)).collect()
    }

    fn deaf_reply(&mut self, host: Deaf, segment: usize, frame: &Frame) -> Option<Frame> {
        let port = host.interface(segment);
        if let Body::Echo(echo) = frame.body {
            let entry = self.neighbours.deaf.get(&(host, Vip::new(echo.ends().0).ok()?));
            let destination = entry.copied().unwrap_or(frame.source);
            let reply = Frame { destination, source: port.mac, body: Body::Echo(echo.reply()) };
            return (frame.destination == port.mac).then_some(reply);
        }
        let reply = answer(frame, port, |asked| port.own.contains(&asked.address()))?;
        let asker = Exchange::of(frame)?;
        let key = (host, Vip::new(asker.sender).ok()?);
        let is_gateway = segment > 0 || self.site.is_none_or(|site| site.has_gateway);
        if (host == Deaf::Router && is_gateway) || self.neighbours.deaf.contains_key(&key) {
            self.neighbours.deaf.insert(key, asker.mac);
        }
        Some(reply)
    }

    /// The client and the named host begin to use the VIP at an index.
    pub(super) fn use_vip(&mut self, index: usize, owner: usize) {
        let vip = vip(index);
        let segment = segment_of(index);
        let Some(mac) = self.neighbours.deaf.get(&(Deaf::Router, vip)).copied() else { return };
        if !self.commit.pool(index).neighbours.is_empty() {
            self.neighbours.deaf.insert((Deaf::Named, vip), mac);
        }
        let is_told = self.lasting.faulty.is_empty() && self.network.loss == 0;
        if is_told && let Some(frame) = question(vip, Deaf::Client.interface(segment)) {
            self.neighbours.deaf.insert((Deaf::Client, vip), mac);
            self.after(
                Duration::ZERO,
                Occurrence::Frame { host: owner, segment, frame: frame.into() },
            );
        }
    }
}
