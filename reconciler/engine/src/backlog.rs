//! Joins the heartbeats that wait in a node's socket, so that the engine decides once for all.
//!
//! While a cluster changes, each heartbeat brings news, and each decision sends more heartbeats.
//! With many peers, a node that decides for each of them falls further behind the longer it works.
//! Like a lost heartbeat, a backlog can only make a node skip a state that its peer has left.

use crate::Engine;
use crate::event::{Event, Heard};
use rendezvip_membership::timing::MANY_PEERS;

/// The longest backlog: a few heartbeats of each peer. The node's own must not wait for more.
const MAX_HEARTBEATS: usize = 64;

/// The heartbeats that were read, and that the engine has not got yet.
#[derive(Debug)]
pub struct Backlog {
    heard: Vec<Heard>,
    limit: usize,
}

impl Backlog {
    /// A node with few peers keeps up with them, and replies sooner without a backlog.
    pub fn new(engine: &Engine) -> Self {
        let has_many_peers = engine.protocol().peer_names().count() >= MANY_PEERS;
        Self { heard: Vec::new(), limit: if has_many_peers { MAX_HEARTBEATS } else { 1 } }
    }

    /// Takes the next event that was read, and returns those that the engine must get now.
    pub fn push(&mut self, event: Event) -> impl Iterator<Item = Event> + use<> {
        let due = match event {
            Event::Heartbeat(heard) if self.limit > 1 => {
                self.heard.push(heard);
                [if self.heard.len() < self.limit { None } else { self.take() }, None]
            }
            other => [self.take(), Some(other)],
        };
        due.into_iter().flatten()
    }

    /// Ends the backlog, because nothing else waits.
    pub fn take(&mut self) -> Option<Event> {
        match self.heard.len() {
            0 | 1 => self.heard.pop().map(Event::Heartbeat),
            _ => Some(Event::Backlog(std::mem::take(&mut self.heard))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_keep_their_order() {
        let heartbeat = |counter| {
            let from = "b".parse().unwrap();
            Event::Heartbeat(Heard { from, epoch: 1, counter, heartbeat: Default::default() })
        };
        let mut backlog = Backlog { heard: Vec::new(), limit: 3 };
        let read = (1..=5).map(heartbeat).chain([Event::Tick, heartbeat(6)]);
        let mut due: Vec<Event> = read.flat_map(|event| backlog.push(event)).collect();
        due.extend(backlog.take());
        let counters = |event: &Event| event.heartbeats().iter().map(|it| it.counter).collect();
        let counters: Vec<Vec<u64>> = due.iter().map(counters).collect();
        assert_eq!(counters, [vec![1, 2, 3], vec![4, 5], vec![], vec![6]]);
    }
}
