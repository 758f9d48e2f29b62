//! Formats durations for manifests, sentences and tables.

use std::time::Duration;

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
