//! The traffic of the node's busiest interface, by which the engine tells a full port from a bad cable.
//!
//! In: the kernel's counters (proc_net(5)). Out: bytes a second, when they change. Not here: the verdict (`loss::load`).

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_core::engine::report::Report;
use rendezvip_core::time::Instant;

/// The kernel's counters for the interfaces of this network namespace.
const COUNTERS: &str = "/proc/thread-self/net/dev";
/// Minimum time between two readings.
const INTERVAL: Duration = Duration::from_millis(900);
/// A smaller change of the bytes a second is no news.
const NOISE: u64 = 20_000;

/// The last reading.
#[derive(Debug, Default)]
pub struct Traffic {
    at: Instant,
    /// Bytes received and sent, by interface.
    counters: BTreeMap<String, [u64; 2]>,
    told: u64,
}

/// Reads the counters of these interfaces from the text of `/proc/net/dev`.
fn counters(text: &str, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, [u64; 2]> {
    let of_line = |line: &str| {
        let (name, numbers) = line.rsplit_once(':').filter(|(name, _)| is_wanted(name.trim()))?;
        let mut numbers = numbers.split_whitespace();
        Some((name.trim().to_owned(), [numbers.next()?.parse().ok()?, numbers.nth(7)?.parse().ok()?]))
    };
    text.lines().filter_map(of_line).collect()
}

impl Traffic {
    /// Returns the bytes a second in the busier direction, if they have changed by an eighth.
    pub fn measure(&mut self, now: Instant, report: &Report) -> Option<u64> {
        let elapsed = now.since(self.at);
        let own = report.nodes.get(&report.node)?.latest_eligibility.as_ref().filter(|_| elapsed >= INTERVAL)?;
        let text = std::fs::read_to_string(COUNTERS).ok()?;
        self.compare(now, counters(&text, |name| own.interfaces.keys().any(|own| own.as_str() == name)))
    }

    fn compare(&mut self, now: Instant, counters: BTreeMap<String, [u64; 2]>) -> Option<u64> {
        let elapsed = u64::try_from(now.since(std::mem::replace(&mut self.at, now)).as_millis()).unwrap_or(u64::MAX);
        let before = std::mem::replace(&mut self.counters, counters);
        let pairs = self.counters.iter().filter_map(|(name, now)| Some(now.iter().zip(before.get(name)?)));
        let bytes = pairs.flatten().map(|(now, before)| now.saturating_sub(*before)).max()?;
        let rate = bytes.saturating_mul(1_000) / elapsed.max(1);
        (rate.abs_diff(self.told) > NOISE.max(self.told / 8)).then(|| self.told = rate).map(|()| rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busier_direction_counts() {
        let mut traffic = Traffic::default();
        let kernel = std::fs::read_to_string(COUNTERS).unwrap();
        assert!(counters(&kernel, |_| true).contains_key("lo"), "{kernel}");
        let mut read = |second: u64, received: u64, sent: u64| {
            let text = format!("Inter-| Receive\n  eth0:{received} 1 0 0 0 0 0 0 {sent} 1 0\n    lo: 7 x\n");
            traffic.compare(Instant::from_micros(second * 1_000_000), counters(&text, |_| true))
        };
        assert_eq!(read(1, 5, 5), None);
        assert_eq!(read(3, 200_005, 4_000_005), Some(2_000_000));
        assert_eq!(read(4, 200_005, 6_100_005), None, "about the same");
        assert_eq!(read(5, 0, 0), Some(0), "the interface was made again");
    }
}
