//! Defines wall-clock times and their RFC 3339 text. Wall clocks jump, so decisions use the
//! monotonic time of `rendezvip_types::time` instead.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Milliseconds since 1970-01-01T00:00:00Z, up to the year 9999.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WallTime(u64);

/// 9999-12-30T22:00:00Z, the maximum of [`Timestamp`].
const MAX_MILLIS: u64 = 253_402_207_200_000;

impl WallTime {
    /// Formats the time from `earlier` to `self` for a table, as in `now.age_of(event)`.
    pub fn age_of(self, earlier: Self) -> String {
        rendezvip_types::duration::compact(
            self.as_millis().saturating_sub(earlier.as_millis()) / 1000,
        )
    }

    /// The time this number of milliseconds after 1970-01-01T00:00:00Z, at most the end of the
    /// year 9999.
    pub const fn from_millis(millis: u64) -> Self {
        Self(if millis > MAX_MILLIS { MAX_MILLIS } else { millis })
    }

    /// Milliseconds since 1970.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Rounds down to a whole second, as in the status files.
    pub const fn whole_second(self) -> Self {
        Self(self.0 / 1000 * 1000)
    }
}

impl fmt::Display for WallTime {
    /// `2026-05-04T12:00:00Z`, or `2026-05-04T12:00:00.250Z` if the time has milliseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = i64::try_from(self.0).map_err(|_| fmt::Error)?;
        let time = Timestamp::from_millisecond(millis).map_err(|_| fmt::Error)?;
        let digits = if self.0.is_multiple_of(1000) { 0 } else { 3 };
        write!(f, "{time:.digits$}")
    }
}

impl fmt::Debug for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for WallTime {
    type Err = jiff::Error;

    fn from_str(text: &str) -> Result<Self, jiff::Error> {
        let time: Timestamp = text.parse()?;
        Ok(Self::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0)))
    }
}

impl Serialize for WallTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WallTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_rfc_3339() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (1_777_896_000_000, "2026-05-04T12:00:00Z"),
            (1_777_896_000_250, "2026-05-04T12:00:00.250Z"),
            (u64::MAX, "9999-12-30T22:00:00Z"),
        ] {
            let wall = WallTime::from_millis(millis);
            assert_eq!(wall.to_string(), text);
            assert_eq!(text.parse::<WallTime>().unwrap(), wall);
        }
    }
}
