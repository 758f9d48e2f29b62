//! Measures this host's traffic for the engine, and its open connections for the peers.

use std::sync::Arc;

use super::ports::Ports;
use crate::host::surroundings::traffic::Traffic;
use crate::segment::peer_reports;
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_types::time::Instant;

/// How often the node repeats a number of connections that has not changed, before it counts again.
/// Each count visits the kernel's whole table of sockets, even on an idle host.
const REPEATS: u8 = 2;

pub(super) struct Meters {
    ports: Arc<Ports>,
    traffic: Traffic,
    /// When to report the open connections next.
    report_at: Instant,
    /// The result of the last count.
    open: Option<usize>,
    repeats_left: u8,
}

impl Meters {
    pub(crate) fn new(ports: Arc<Ports>) -> Self {
        Self {
            ports,
            traffic: Traffic::default(),
            report_at: Instant::ZERO,
            open: None,
            repeats_left: 0,
        }
    }

    pub(crate) fn measure_traffic(&mut self, now: Instant, report: &Report) {
        if let Some(bytes) = self.traffic.measure(now, report) {
            self.ports.inlet.put(Event::Load(bytes));
        }
    }

    /// Tells the other nodes how many connections are open here.
    pub(crate) fn count_connections(&mut self) {
        let began = clock::now();
        if began < self.report_at {
            return;
        }
        if self.repeats_left > 0 {
            self.repeats_left -= 1;
        } else {
            let published = self.ports.shared.published();
            let open = published.and_then(|published| published.open_connections());
            if open.is_some() && open == self.open {
                self.repeats_left = REPEATS;
            }
            self.open = open;
        }
        self.ports.inlet.send_mail(self.open.map(peer_reports::connections).into_iter().collect());
        // Counting takes a while on a host with many connections.
        let now = clock::now();
        self.report_at = now + peer_reports::INTERVAL.max(now.since(began) * 100);
    }
}
