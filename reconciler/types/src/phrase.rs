//! Formats phrases that many messages share: a number with its noun, and the first few items of a
//! long list.

use std::fmt::Display;

/// `1 pool`, `2 pools`.
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// The first `most` of these, and the number of the others: `berlin, paris and 4 more`.
pub fn some(all: impl IntoIterator<Item = impl Display>, most: usize) -> String {
    let mut all = all.into_iter();
    let first: Vec<String> = all.by_ref().take(most).map(|one| one.to_string()).collect();
    first.join(", ") + &and_more(all.count())
}

/// ` and 4 more`; nothing if there are no others.
pub fn and_more(others: usize) -> String {
    if others == 0 { String::new() } else { format!(" and {others} more") }
}

/// The first line, cut to 300 characters: each datagram with a record contains the notes.
pub fn shorten(text: String) -> String {
    const MAX_CHARACTERS: usize = 300;
    let line = text.lines().next().unwrap_or_default();
    match line.char_indices().nth(MAX_CHARACTERS) {
        Some((at, _)) => format!("{}…", &line[..at]),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_counted() {
        let some = |all: &[&str]| some(all, 2);
        assert_eq!(
            [some(&[]), some(&["a", "b"]), some(&["a", "b", "c", "d"])],
            ["", "a, b", "a, b and 2 more"]
        );
        assert_eq!([count(0, "pool"), count(1, "pool")], ["0 pools", "1 pool"]);
    }
}
