//! Parses durations, and formats them for manifests, sentences and tables. [`parse`] reads all
//! these forms.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// The remedy for a text that [`parse`] refuses.
pub const HELP: &str = "write a number and a unit, such as `500ms`, `10s` or `1h30m`";

/// Parses a duration of a manifest, a flag or a query. A day has 24 hours. The error completes a
/// sentence about the text.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("has no unit");
    }
    // `1:30` could be hours or minutes.
    let has_units = text.starts_with(|first: char| first.is_ascii_digit()) && !text.contains(':');
    let duration = SpanParser::new()
        .parse_span(text)
        .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .and_then(Duration::try_from);
    match duration {
        Ok(duration) if !duration.subsec_nanos().is_multiple_of(1_000_000) => {
            Err("is finer than a millisecond")
        }
        Ok(duration) if has_units => Ok(duration),
        _ => Err("is not a duration"),
    }
}

/// The shortest way to write a whole number of milliseconds in a manifest: `100ms`, `3m`.
pub fn written(duration: Duration) -> String {
    let millis = duration.as_millis();
    for (unit, name) in [(3_600_000, "h"), (60_000, "m"), (1_000, "s")] {
        if millis > 0 && millis.is_multiple_of(unit) {
            return format!("{}{name}", millis / unit);
        }
    }
    format!("{millis}ms")
}

/// A declared duration in a sentence: `30 min`, `90 s`, `4 h`.
pub fn in_words(seconds: u64) -> String {
    let (number, unit) = in_unit(seconds, seconds);
    format!("{number} {unit}")
}

/// A part of a duration, rounded down, in the unit that suits the whole.
pub const fn in_unit(part: u64, whole: u64) -> (u64, &'static str) {
    match whole {
        7_200.. if whole.is_multiple_of(3_600) => (part / 3_600, "h"),
        60.. if whole.is_multiple_of(60) => (part / 60, "min"),
        _ => (part, "s"),
    }
}

/// A measured duration in a sentence, in at most two units and rounded up: `42 s`, `5 min 33 s`,
/// `3 h`.
pub fn roughly(millis: u64) -> String {
    let seconds = millis.div_ceil(1_000);
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => in_two_units(seconds, 60, "min", "s"),
        7_200..172_800 => in_two_units(seconds.div_ceil(60), 60, "h", "min"),
        _ => in_two_units(seconds.div_ceil(3_600), 24, "days", "h"),
    }
}

/// Formats a `number` of the unit `small`, of which `per` make one `large`.
fn in_two_units(number: u64, per: u64, large: &str, small: &str) -> String {
    match number % per {
        0 => format!("{} {large}", number / per),
        rest => format!("{} {large} {rest} {small}", number / per),
    }
}

/// An age in a table, in its two largest units, as kubectl writes it: `5m33s`.
pub fn compact(seconds: u64) -> String {
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{minutes}m{}s", seconds % 60),
        3_600..86_400 => format!("{hours}h{}m", minutes % 60),
        _ => format!("{days}d{}h", hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_spellings_are_read() {
        for (text, millis) in [
            ("0s", 0),
            ("500ms", 500),
            ("1.5s", 1_500),
            ("3m", 180_000),
            ("1m30s", 90_000),
            ("2d", 172_800_000),
            ("1w", 604_800_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn doubtful_spellings_are_refused() {
        let huge = "99999999999999999999s";
        for text in ["", "s", "10", "-1s", "1s ago", "1M", "1mo", "1y", "01:30:00", "100us", huge] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_durations_are_read() {
        for seconds in [0, 42, 90, 333, 1_800, 5_400, 10_800, 183_600] {
            let duration = Duration::from_secs(seconds);
            for text in
                [written(duration), in_words(seconds), roughly(seconds * 1_000), compact(seconds)]
            {
                assert_eq!(parse(&text), Ok(duration), "{text}");
            }
        }
    }
}
