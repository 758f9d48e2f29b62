//! Measures the traffic of the node's busiest interface from the kernel's counters (proc_net(5)).
//! The engine needs it to tell a saturated port from a bad cable.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_engine::report::Report;
use rendezvip_types::time::Instant;

/// The kernel's counters for the interfaces of this network namespace.
const COUNTERS: &str = "/proc/thread-self/net/dev";
/// Minimum time between two readings.
const INTERVAL: Duration = Duration::from_millis(900);
/// Changes of up to this many bytes a second are not reported.
const NOISE: u64 = 20_000;

/// The last reading.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    at: Instant,
    /// Bytes received and sent, by interface.
    counters: BTreeMap<String, [u64; 2]>,
    /// The last rate that `measure` returned.
    reported: u64,
}

/// Reads the counters of these interfaces from the text of `/proc/net/dev`.
fn counters(text: &str, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, [u64; 2]> {
    let mut counters = BTreeMap::new();
    for line in text.lines() {
        let Some((name, columns)) = line.rsplit_once(':') else { continue };
        if is_wanted(name.trim())
            && let Some(bytes) = parse_bytes(columns)
        {
            counters.insert(name.trim().to_owned(), bytes);
        }
    }
    counters
}

/// The bytes received and sent, which are the first and the ninth column of an interface's line.
fn parse_bytes(columns: &str) -> Option<[u64; 2]> {
    let mut columns = columns.split_whitespace();
    let received = columns.next()?.parse().ok()?;
    let sent = columns.nth(7)?.parse().ok()?;
    Some([received, sent])
}

impl Traffic {
    /// Returns the bytes a second in the busier direction, if they have changed by an eighth.
    pub(crate) fn measure(&mut self, now: Instant, report: &Report) -> Option<u64> {
        if now.since(self.at) < INTERVAL {
            return None;
        }
        let own = report.nodes.get(&report.node)?.latest_eligibility.as_ref()?;
        let text = std::fs::read_to_string(COUNTERS).ok()?;
        self.compare(
            now,
            counters(&text, |name| own.interfaces.keys().any(|own| own.as_str() == name)),
        )
    }

    fn compare(&mut self, now: Instant, counters: BTreeMap<String, [u64; 2]>) -> Option<u64> {
        let mut increases = Vec::new();
        for (name, [received, sent]) in &counters {
            if let Some([received_before, sent_before]) = self.counters.get(name) {
                increases.push(received.saturating_sub(*received_before));
                increases.push(sent.saturating_sub(*sent_before));
            }
        }
        let elapsed_ms = u64::try_from(now.since(self.at).as_millis()).unwrap_or(u64::MAX);
        self.at = now;
        self.counters = counters;
        let bytes = increases.into_iter().max()?;
        let rate = bytes.saturating_mul(1_000) / elapsed_ms.max(1);
        if rate.abs_diff(self.reported) <= NOISE.max(self.reported / 8) {
            return None;
        }
        self.reported = rate;
        Some(rate)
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
            let text = format!(
                "Inter-| Receive\n  eth0:{received} 1 0 0 0 0 0 0 {sent} 1 0\n    lo: 7 x\n"
            );
            traffic.compare(Instant::from_micros(second * 1_000_000), counters(&text, |_| true))
        };
        assert_eq!(read(1, 5, 5), None);
        assert_eq!(read(3, 200_005, 4_000_005), Some(2_000_000));
        assert_eq!(read(4, 200_005, 6_100_005), None, "about the same");
        assert_eq!(read(5, 0, 0), Some(0), "the interface was made again");
    }
}
