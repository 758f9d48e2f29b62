//! Counts the datagrams of three members beside a hundred undeclared hosts.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::action::{Action, GossipDatagram};
use rendezvip_engine::event::{Event, Heard};
use rendezvip_lease::{Forming, OnDisk, Startup};
use rendezvip_membership::protocol::{Multicast, Outgoing};
use rendezvip_membership::timing::Timing;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use crate::lan::{NAMES, WEB, address, generation_with};

const MEMBERS: usize = NAMES.len();
const HOSTS: usize = MEMBERS + 100;

/// Engines on a network without loss or delay. Multicast reaches only the members.
#[derive(Default)]
struct Crowd {
    now: Instant,
    engines: Vec<Engine>,
    queue: VecDeque<(usize, Event)>,
    sent: Vec<u32>,
    received: Vec<u32>,
}

impl Crowd {
    fn boot(&mut self, host: usize) {
        let name = NAMES.get(host).map_or_else(|| format!("worker-{host}"), ToString::to_string);
        let startup = Startup {
            me: name.parse().unwrap(),
            epoch: 1_700_000_000_000 + self.now.as_micros() / 1_000,
            on_disk: OnDisk::default(),
            at: self.now,
            without: Vec::new(),
        };
        let engine = Engine::new(startup, Timing::default());
        match self.engines.get_mut(host) {
            Some(earlier) => *earlier = engine,
            None => self.engines.push(engine),
        }
        let manifests = generation_with(1, &NAMES, &WEB.replace("]}", "], partition: available}"));
        self.queue.push_back((host, Event::MayForm(manifests.names(), Forming::All)));
        self.queue.push_back((host, Event::Loaded(manifests)));
        self.queue.push_back((host, Event::OwnAddress(address(host))));
    }

    /// Lets time pass, and counts its datagrams.
    fn run(&mut self, seconds: u64) {
        self.sent = vec![0; HOSTS];
        self.received = vec![0; HOSTS];
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            while let Some((host, event)) = self.queue.pop_front() {
                for action in self.engines[host].step(self.now, event).actions {
                    self.perform(host, action);
                }
            }
            let (at, host) = self.engines.iter().map(Engine::next_deadline).zip(0..).min().unwrap();
            self.now = at.max(self.now);
            self.queue.push_back((host, Event::Tick));
        }
    }

    fn named(&self, name: &NodeName) -> Vec<usize> {
        (0..self.engines.len()).filter(|it| self.engines[*it].protocol().me() == name).collect()
    }

    fn at(&self, wanted: SocketAddr) -> Vec<usize> {
        (0..self.engines.len()).filter(|host| address(*host) == wanted).collect()
    }

    fn perform(&mut self, host: usize, action: Action) {
        let from = self.engines[host].protocol().me().clone();
        let (recipients, event) = match action {
            Action::Send(datagram) => {
                let Outgoing { to, epoch, counter, heartbeat } = *datagram;
                let heartbeat = Arc::new(heartbeat);
                (self.named(&to), Event::Heartbeat(Heard { from, epoch, counter, heartbeat }))
            }
            Action::Multicast(datagram) => {
                let Multicast { epoch, counter, heartbeat } = *datagram;
                let others = (0..MEMBERS).filter(|member| *member != host).collect();
                let heartbeat = Arc::new(heartbeat);
                (others, Event::Heartbeat(Heard { from, epoch, counter, heartbeat }))
            }
            Action::Gossip(datagram) => {
                let GossipDatagram { address, epoch, counter, message, .. } = *datagram;
                (self.at(address), Event::Gossip { from, epoch, counter, message })
            }
            Action::Persist(state) => return self.queue.push_back((host, Event::Persisted(state))),
            _ => return,
        };
        self.sent[host] += 1;
        for to in recipients {
            self.received[to] += 1;
            self.queue.push_back((to, event.clone()));
        }
    }

    fn undeclared(&self, member: usize) -> usize {
        self.engines[member].report(self.now).undeclared.len()
    }
}

fn highest_rate(counts: &[u32], seconds: u32) -> f64 {
    f64::from(*counts.iter().max().unwrap()) / f64::from(seconds)
}

#[test]
#[ignore = "long: needs much simulated time"]
fn hundred_idle_hosts_cost_little() {
    let mut crowd = Crowd::default();
    (0..MEMBERS).for_each(|host| crowd.boot(host));
    crowd.run(30);
    crowd.run(30);
    let sent_before = highest_rate(&crowd.sent, 30);
    let received_before = highest_rate(&crowd.received, 30);

    (MEMBERS..HOSTS).for_each(|host| crowd.boot(host));
    crowd.run(1);
    println!("in the first second, a member receives {}", highest_rate(&crowd.received, 1));
    assert!((0..MEMBERS).all(|member| crowd.undeclared(member) == 100));
    let hosts = crowd.engines[0].report(crowd.now).hosts;
    crowd.run(20);
    crowd.run(30);
    let sent = highest_rate(&crowd.sent[..MEMBERS], 30);
    let received = highest_rate(&crowd.received[..MEMBERS], 30);
    let idle = highest_rate(&crowd.sent[MEMBERS..], 30);
    println!("a member sends {sent_before:.1} -> {sent:.1}, an idle host {idle:.1}");
    println!("a member receives {received_before:.1} -> {received:.1}");
    assert!(sent < sent_before + 3.0 && received < received_before + 3.0 && idle < 3.0);
    assert_eq!(crowd.engines[0].report(crowd.now).hosts, hosts);

    // A restarted member may become the scribe, so it must soon have the whole list.
    crowd.boot(1);
    crowd.run(5);
    assert_eq!(crowd.undeclared(1), 100);
    crowd.engines.pop();
    crowd.run(20);
    assert!((0..MEMBERS).all(|member| crowd.undeclared(member) == 99));
}
