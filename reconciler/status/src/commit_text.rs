//! Prepares the texts of people for the message of a status commit. Forges act on such messages:
//! they notify people, close issues and start pipelines.

use rendezvip_manifest::diagnostic::printable;

/// Maximum number of characters that are quoted from the subject of a commit.
const MAX_TITLE: usize = 50;

/// Keeps pipelines from running for each commit (GitHub, GitLab, CircleCI, Bitbucket, Azure).
const SKIP_CI: &str = "[skip ci]";

/// The subject of every commit that a node makes. A forge's rule for messages applies to the status
/// and to tickets alike, so both need the user's `prefix` in the same form.
pub fn subject(prefix: &str, text: &str) -> String {
    let space = if prefix.is_empty() { "" } else { " " };
    format!("{prefix}{space}{text} {SKIP_CI}")
}

/// A node's subject without the order to pipelines.
pub fn without_orders(subject: &str) -> &str {
    subject.trim_end().trim_end_matches(SKIP_CI).trim_end()
}

/// The subject of a commit with this message. For a forge's merge it is the pull request's title.
pub fn title(message: &str) -> Option<String> {
    let mut lines = message.lines().map(str::trim).filter(|line| !line.is_empty());
    let subject = lines.next()?;
    let of_gitea =
        subject.strip_prefix("Merge pull request '").and_then(|it| it.rsplit_once("' (#"));
    let is_of_github = subject.starts_with("Merge pull request #");
    let is_of_gitlab = subject.starts_with("Merge branch '") && subject.contains("' into '");
    let title = match of_gitea {
        Some((title, _)) => title,
        None if is_of_github || is_of_gitlab => lines.next().unwrap_or(subject),
        None => subject,
    };
    Some(cut(title, MAX_TITLE).replace('"', "'"))
}

/// The first `most` characters of a text.
pub(super) fn cut(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", text[..end].trim_end()),
        None => text.to_owned(),
    }
}

/// The text in at most this number of characters. A part of a number or of an address would be
/// untrue, so no word is split.
pub(super) fn whole_words(text: &str, most: usize) -> String {
    let Some((end, _)) = text.char_indices().nth(most) else { return text.to_owned() };
    let start = text[..end].rsplit_once(' ').map_or("", |(start, _)| start);
    format!("{}…", start.trim_end_matches([' ', ',', ':', ';']))
}

/// The text in one printable line, with a space inside each reference. Brackets, which enclose
/// orders to a pipeline, become parentheses. A commit message has no way to escape either.
pub(super) fn defused(text: &str) -> String {
    let text = printable(text);
    let mut safe = String::new();
    for (at, sign) in text.char_indices() {
        safe.push(match sign {
            '[' => '(',
            ']' => ')',
            _ => sign,
        });
        if is_in_reference(&text[..at], sign, &text[at + sign.len_utf8()..]) {
            safe.push(' ');
        }
    }
    safe
}

/// Whether `sign` is the last character before the name or number in a reference.
fn is_in_reference(before: &str, sign: char, after: &str) -> bool {
    let is_word = |sign: char| sign.is_ascii_alphanumeric();
    let precedes_digit = after.starts_with(|sign: char| sign.is_ascii_digit());
    match sign {
        // A label such as `main@sha1:…` mentions nobody.
        '@' => !before.ends_with(is_word),
        '#' => after.starts_with(is_word),
        '!' | '&' | '$' | '%' | '~' => precedes_digit,
        // `GH-1`, and the keys of trackers such as Jira.
        '-' if precedes_digit => {
            let key = before.rsplit(|sign| !is_word(sign)).next().unwrap_or_default();
            key.eq_ignore_ascii_case("gh") || key.starts_with(|it: char| it.is_ascii_uppercase())
        }
        // The web address of an issue.
        '/' if precedes_digit => before.rsplit(' ').next().is_some_and(|word| word.contains("://")),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_stay_text() {
        for (text, safe) in [
            ("Closes #12, a/b#3, ##4 and !5", "Closes # 12, a/b# 3, ## 4 and ! 5"),
            ("@all (@ops/team) fixes gh-1, OPS-2", "@ all (@ ops/team) fixes gh- 1, OPS- 2"),
            ("Fixes https://git.example/a/b/issues/7", "Fixes https://git.example/a/b/issues/ 7"),
            ("[ci run] [deploy]", "(ci run) (deploy)"),
        ] {
            assert_eq!(defused(text), safe);
        }
        let plain = "main@sha1:01 on worker-1: http://10.0.0.1/ready, 10.0.0.0/24, 2026-05-04";
        assert_eq!(defused(plain), plain);
        assert!(!defused("a\nRendezvip-Scribe: b\x1b").contains(char::is_control));
    }

    #[test]
    fn merge_has_its_requests_title() {
        for message in [
            "Add the shop\n\nIt opens in May.",
            "Merge pull request 'Add the shop' (#3) from shop into main\n\nReviewed-on: x",
            "Merge pull request #3 from ada/shop\n\nAdd the shop",
            "Merge branch 'shop' into 'main'\n\nAdd the shop\n\nSee merge request a/b!3",
        ] {
            assert_eq!(title(message).as_deref(), Some("Add the shop"));
        }
        assert_eq!(title("\n"), None);
        assert_eq!(title(&"ü".repeat(99)).unwrap().chars().count(), MAX_TITLE + 1);
    }
}
