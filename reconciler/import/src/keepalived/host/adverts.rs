//! The timing of an instance's adverts, which decides how long a backup waits for a silent master.

use std::time::Duration;

use crate::draft::Draft;
use crate::keepalived::notes::{lost, value};
use crate::keepalived::syntax::Statement;

const SECOND: Duration = Duration::from_secs(1);

/// The settings of an instance, or their defaults from `global_defs`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Adverts {
    interval: Duration,
    /// The number of adverts that a backup may miss.
    tolerated: u32,
    is_version_3: bool,
}

impl Default for Adverts {
    fn default() -> Self {
        Self { interval: SECOND, tolerated: 3, is_version_3: false }
    }
}

impl Adverts {
    /// Applies a statement, if it affects the timing.
    pub(crate) fn read(&mut self, statement: &Statement, draft: &mut Draft) {
        match statement.keyword() {
            "advert_int" => match statement.word(1).and_then(seconds) {
                Some(interval) => self.interval = interval.min(SECOND * 255),
                None => lost(statement, "not a time in seconds; using 1 s", draft),
            },
            "down_timer_adverts" | "vrrp_down_timer_adverts" => {
                self.tolerated =
                    value::<u32>(statement, "using 3", draft).unwrap_or(3).clamp(1, 100);
            }
            "version" | "vrrp_version" => self.is_version_3 = statement.word(1) == Some("3"),
            _ => {}
        }
    }

    /// The time from the master's last advert until a backup of this priority takes over:
    /// `Master_Down_Interval` of RFC 3768 and RFC 5798, section 6.1. IPv6 implies version 3.
    pub(crate) fn takeover_time(self, priority: u8, is_ipv6: bool) -> Duration {
        let skew_share = 256 - u32::from(priority);
        let skew_unit = if self.is_version_3 || is_ipv6 { self.interval } else { SECOND };
        self.missed_time(is_ipv6) + skew_unit * skew_share / 256
    }

    /// The time of the adverts that a backup may miss.
    pub(crate) fn missed_time(self, is_ipv6: bool) -> Duration {
        if self.is_version_3 || is_ipv6 {
            return self.interval * self.tolerated;
        }
        // Version 2 has only whole seconds.
        Duration::from_secs((self.interval + SECOND / 2).as_secs()).max(SECOND) * self.tolerated
    }
}

/// Reads seconds with a fraction, such as `0.5`, without a float. None for 0.
pub(crate) fn seconds(text: &str) -> Option<Duration> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain("000".chars()).take(3).collect();
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let millis = whole.checked_mul(1000)?.checked_add(digits.parse().ok()?)?;
    (millis > 0).then(|| Duration::from_millis(millis))
}
