//! Schedules the probes that show whether another host uses a VIP, and reports the VIPs that got no
//! reply. `conflict` handles replies.
//!
//! RFC 5227 asks for several probes, since a single lost frame must not turn a VIP that somebody
//! serves into a free one. Its pauses of 1 to 2 s are made for hosts that nobody waits for; on one
//! segment an answer takes microseconds to milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Unanswered probes after which a VIP counts as free (RFC 5227, section 1.1: PROBE_NUM).
pub const PROBES: u32 = 3;
/// Time between two probes for one VIP, and the wait for answers after the last.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Probes that leave together. One host may have all these VIPs and answers at once: its replies
/// have to fit the socket's buffer. VIPs that start together are also announced together, so a
/// batch holds the share of a node in a pool of 500 VIPs.
const BATCH: usize = 192;
/// Time between two batches: 1,000 VIPs are asked for within half a second.
const BATCH_INTERVAL: Duration = Duration::from_millis(15);

/// Free VIPs are reported in batches, this far apart for each full thousand that are probed
/// together. Each batch costs time for all declared VIPs, in the engine and in the kernel. So the
/// number of batches must not grow with the VIPs.
const VERDICT_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Probing {
    interface: InterfaceName,
    /// Probes that are still to be sent.
    left: u32,
    /// The time between two probes, and the wait after the last.
    interval: Duration,
    /// When the next probe leaves. After the last probe, the deadline for a reply.
    due: Instant,
}

/// The VIPs that are being probed.
#[derive(Debug, Default)]
pub struct Prober {
    probed: BTreeMap<Vip, Probing>,
    /// VIPs with another probe, by the time at which it leaves.
    probes: BTreeSet<(Instant, Vip)>,
    /// VIPs whose last probe has left, by the time at which an answer would have arrived.
    answers: BTreeSet<(Instant, Vip)>,
    /// No probe leaves before this time.
    next_batch: Instant,
    /// The largest number of VIPs that were probed together since the prober was last empty.
    peak: usize,
    /// No VIP counts as unanswered before this time.
    next_verdict: Instant,
    /// All frames that arrived before this time were read. A probe waits for that, so that no
    /// earlier frame looks like a reply to it.
    read_at: Instant,
}

impl Prober {
    /// Schedules [`PROBES`] probes for a VIP, from `due` on and `interval` apart. Does nothing if
    /// the VIP is being probed already.
    pub fn ask(&mut self, due: Instant, interface: &InterfaceName, vip: Vip, interval: Duration) {
        if !self.probed.contains_key(&vip) {
            self.peak =
                if self.probed.is_empty() { 1 } else { self.peak.max(self.probed.len() + 1) };
            self.probed
                .insert(vip, Probing { interface: interface.clone(), left: PROBES, interval, due });
            self.probes.insert((due, vip));
        }
    }

    /// Whether a probe for the VIP has left, and a reply still matters.
    pub fn awaits_reply(&self, vip: Vip) -> bool {
        self.probed.get(&vip).is_some_and(|probing| probing.left < PROBES)
    }

    /// Whether any VIP is being probed before its start, and not because a foreign host claims it.
    pub fn delays_a_start(&self) -> bool {
        self.probed.values().any(|probing| probing.interval == PROBE_INTERVAL)
    }

    /// Stops probing a VIP.
    pub fn forget(&mut self, vip: Vip) {
        if let Some(probing) = self.probed.remove(&vip) {
            let deadlines = if probing.left > 0 { &mut self.probes } else { &mut self.answers };
            deadlines.remove(&(probing.due, vip));
        }
    }

    /// Stops probing all VIPs except `vips`.
    pub fn retain(&mut self, vips: &BTreeSet<Vip>) {
        self.probed.retain(|vip, _| vips.contains(vip));
        self.probes.retain(|(_, vip)| vips.contains(vip));
        self.answers.retain(|(_, vip)| vips.contains(vip));
    }

    /// Stops probing all VIPs.
    pub fn clear(&mut self) {
        self.probed.clear();
        self.probes.clear();
        self.answers.clear();
    }

    /// Probes that leave now, `room` at most.
    pub fn poll(&mut self, now: Instant, room: usize) -> Vec<(InterfaceName, Vip)> {
        if now < self.next_batch {
            return Vec::new();
        }
        let due =
            self.probes.iter().take_while(|(due, _)| *due <= self.read_at).take(room.min(BATCH));
        let due: Vec<(Instant, Vip)> = due.copied().collect();
        if due.len() == BATCH {
            self.next_batch = now + BATCH_INTERVAL;
        }
        let mut sent = Vec::new();
        for (due, vip) in due {
            self.probes.remove(&(due, vip));
            let probing = self.probed.get_mut(&vip).expect("each probed VIP has a deadline");
            probing.left -= 1;
            probing.due = now + probing.interval;
            let deadlines = if probing.left > 0 { &mut self.probes } else { &mut self.answers };
            deadlines.insert((probing.due, vip));
            sent.push((probing.interface.clone(), vip));
        }
        debug_assert_eq!(
            self.probes.len() + self.answers.len(),
            self.probed.len(),
            "each VIP has one deadline"
        );
        sent
    }

    /// Returns the VIPs whose deadline for a reply has passed. The caller must have read all frames
    /// that had arrived by `now`.
    pub fn unanswered(&mut self, now: Instant) -> Vec<(InterfaceName, Vip)> {
        self.read_at = now;
        let mut over = Vec::new();
        if now < self.next_verdict {
            return over;
        }
        while let Some(&(due, vip)) = self.answers.first()
            && due <= now
        {
            self.answers.pop_first();
            if let Some(probing) = self.probed.remove(&vip) {
                over.push((probing.interface, vip));
            }
        }
        if !over.is_empty() {
            self.next_verdict =
                now + VERDICT_INTERVAL * u32::try_from(self.peak / 1_000).unwrap_or_default();
        }
        over
    }

    /// When to poll next, given that the rate limit allows no probe before `has_room_at`.
    pub fn next_deadline(&self, has_room_at: Instant) -> Option<Instant> {
        let probe =
            self.probes.first().map(|(due, _)| (*due).max(self.next_batch).max(has_room_at));
        let verdict = self.answers.first().map(|(due, _)| (*due).max(self.next_verdict));
        [probe, verdict].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn vip(number: usize) -> Vip {
        format!("10.0.{}.{}", number / 200, number % 200 + 1).parse().unwrap()
    }

    /// Asks for so many VIPs at once and reads all frames at each deadline; when each probe left,
    /// and when each VIP was free.
    fn asked(vips: usize) -> (Vec<(u64, Vip)>, BTreeMap<Vip, u64>) {
        let eth0 = InterfaceName::new("eth0").unwrap();
        let mut prober = Prober::default();
        for number in 0..vips {
            prober.ask(at(0), &eth0, vip(number), PROBE_INTERVAL);
        }
        let mut sent = Vec::new();
        let mut free = BTreeMap::new();
        while let Some(now) = prober.next_deadline(Instant::ZERO) {
            let millis = now.as_micros() / 1_000;
            free.extend(prober.unanswered(now).into_iter().map(|(_, vip)| (vip, millis)));
            sent.extend(prober.poll(now, usize::MAX).into_iter().map(|(_, vip)| (millis, vip)));
        }
        (sent, free)
    }

    #[test]
    fn three_lost_probes_free_a_vip() {
        let (sent, free) = asked(1);
        assert_eq!(sent, [(0, vip(0)), (100, vip(0)), (200, vip(0))]);
        assert_eq!(free, BTreeMap::from([(vip(0), 300)]));
    }

    #[test]
    fn thousand_vips_leave_in_batches() {
        let (sent, free) = asked(1_000);
        assert_eq!((sent.len(), free.len()), (3_000, 1_000));
        let together = sent.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len).max();
        assert_eq!(together, Some(BATCH));
        assert!(*free.values().max().unwrap() < 600, "{:?}", free.values().max());
    }

    #[test]
    fn more_vips_need_no_more_starts() {
        let starts = |vips: usize| {
            let (_, free) = asked(vips);
            assert_eq!(free.len(), vips);
            free.into_values().collect::<BTreeSet<u64>>().len()
        };
        let few = starts(3_333);
        let many = starts(21_845);
        assert!(many <= few + 2, "{few} and {many}");
    }

    #[test]
    fn unread_frames_free_no_vip() {
        let eth0 = InterfaceName::new("eth0").unwrap();
        let mut prober = Prober::default();
        prober.ask(at(0), &eth0, vip(0), PROBE_INTERVAL);
        for now in [0, 100, 200].map(at) {
            assert_eq!((prober.unanswered(now).len(), prober.poll(now, 1).len()), (0, 1));
        }
        // Frames that had arrived by then were read, and the answer may have come a moment later.
        assert_eq!(prober.unanswered(at(299)), []);
        assert_eq!(prober.poll(at(5_000), 1), [], "time alone frees nothing");
        assert!(prober.awaits_reply(vip(0)));
        assert_eq!(prober.unanswered(at(300)), [(eth0, vip(0))]);
    }
}
