//! Keeps the passwords of a node configuration out of every message: those in URLs, and the
//! arguments of checks. The text need not be valid YAML, so this file reads it line by line.

use std::ops::Range;
use std::sync::Arc;

use super::super::diagnostic::{Diagnostic, Span, quoted};
use super::super::tree::{self, Node, Value};
use rendezvip_types::secrets;

/// Commands can follow these keys, up to the next key without indentation.
const BEFORE_COMMANDS: [&str; 8] =
    ["checks", "check", "exec", "hooks", "hook", "acquired", "released", "incident"];

/// The file with a `*` for each character that may be secret, so that lines and columns stay.
pub fn masked(text: &str) -> String {
    let mut masked = String::new();
    let mut has_commands = false;
    for line in text.split_inclusive(['\n', '\r']) {
        let mut hidden = secrets::in_urls(line);
        has_commands &= split_key(line).is_none();
        let commands = if has_commands { Some(line) } else { from_first_command(line) };
        if let Some(commands) = commands {
            has_commands = true;
            hidden.extend(arguments(line, commands));
        }
        for (at, sign) in line.char_indices() {
            let is_hidden = hidden.iter().any(|range| range.contains(&at));
            masked.push(if is_hidden { '*' } else { sign });
        }
    }
    masked
}

/// Splits `key: value` at the start of the text.
fn split_key(text: &str) -> Option<(&str, &str)> {
    let name = text.strip_prefix('"').unwrap_or(text);
    let end = name.find(|sign: char| !sign.is_ascii_alphanumeric() && !"-_.".contains(sign))?;
    let (key, rest) = name.split_at(end);
    let value = match rest.strip_prefix("\":") {
        Some(value) => value,
        None if text.starts_with('"') => return None,
        None => rest.strip_prefix(':').filter(|it| it.chars().take(1).all(char::is_whitespace))?,
    };
    (!key.is_empty()).then(|| (key, value.trim_start()))
}

/// The end of the line, from the first key of [`BEFORE_COMMANDS`].
fn from_first_command(line: &str) -> Option<&str> {
    let after_separators = line.match_indices([' ', '\t', '{', ',']).map(|(at, _)| &line[at + 1..]);
    std::iter::once(line)
        .chain(after_separators)
        .find(|rest| split_key(rest).is_some_and(|(key, _)| BEFORE_COMMANDS.contains(&key)))
}

/// The places in `rest`, the end of `line`, that are neither a key nor the first word of a value.
fn arguments<'a>(line: &'a str, mut rest: &'a str) -> Vec<Range<usize>> {
    let place = |rest: &str| line.len() - rest.len();
    let mut found = Vec::new();
    loop {
        rest = rest.trim_start_matches([' ', '\t', '{', '}', ',']);
        let Some((_, value)) = split_key(rest) else { break };
        if value.starts_with('{') {
            rest = value;
            continue;
        }
        rest = after_first_word(value);
        if value.starts_with('[') {
            let Some(length) = length_of_list(rest) else {
                rest = rest.trim_start_matches([',', ' ']);
                break;
            };
            found.push(place(rest.trim_start_matches([',', ' ']))..place(rest) + length);
            rest = &rest[length + 1..];
        }
    }
    found.push(place(rest)..line.trim_end().len());
    found
}

/// Skips the program of a command, or a simple value. `=` ends it too, as in `PASSWORD=x psql`.
fn after_first_word(value: &str) -> &str {
    let word = value.trim_start_matches(['[', ' ', '"', '\'']);
    let ends_word = |sign: char| sign.is_whitespace() || ",]}=\"'".contains(sign);
    let rest = &word[word.find(ends_word).unwrap_or(word.len())..];
    rest.strip_prefix(['"', '\'']).unwrap_or(rest)
}

/// The position of the bracket that ends a list, unless that bracket may be part of an argument.
fn length_of_list(rest: &str) -> Option<usize> {
    let (items, after) = rest.rsplit_once(']')?;
    let is_quoted = after.contains(['"', '\'']);
    (!is_quoted).then_some(items.len())
}

/// Makes the problems of a file quote its keys and values as [`masked`] shows them.
pub(super) fn remove_from(diagnostics: &mut [Diagnostic], text: &str) {
    let documents = tree::read(&Arc::from(""), text).documents;
    let mut scalars = Vec::new();
    for document in &documents {
        collect_scalars(&document.root, &mut scalars);
    }
    let masked = masked(text);
    let lines = tree::lines(text);
    let masked_lines = tree::lines(&masked);
    for diagnostic in diagnostics {
        let span = diagnostic.place.span;
        let shown = excerpt(&masked_lines, span);
        if shown == excerpt(&lines, span) {
            continue;
        }
        let shown = quoted(shown.trim_matches(['"', '\'']));
        for (_, scalar) in scalars.iter().filter(|(place, _)| place.start == span.start) {
            let secret = quoted(scalar);
            diagnostic.message = diagnostic.message.replace(&secret, &shown);
            if let Some(help) = &mut diagnostic.help {
                *help = with_masked_example(help, &secret, &shown);
            }
        }
    }
}

/// A remedy may repeat a quotation as a list, or in quotes.
fn with_masked_example(help: &str, secret: &str, shown: &str) -> String {
    let secret = secret.trim_matches('`');
    let shown = shown.trim_matches('`');
    help.replace(&format!("`[{secret}]`"), &format!("`[{shown}]`"))
        .replace(&format!("\"{secret}\""), &format!("\"{shown}\""))
}

fn collect_scalars<'a>(node: &'a Node, scalars: &mut Vec<(Span, &'a str)>) {
    match &node.value {
        Value::Scalar { text, .. } => scalars.push((node.span, text)),
        Value::List(items) => items.iter().for_each(|item| collect_scalars(item, scalars)),
        Value::Mapping(entries) => {
            for (key, value) in entries {
                scalars.push((key.span, &key.text));
                collect_scalars(value, scalars);
            }
        }
    }
}

/// The characters of a span, in one line.
fn excerpt(lines: &[&str], span: Span) -> String {
    let mut parts = Vec::new();
    for number in span.start.line..=span.end.line {
        let Some(line) = lines.get(number as usize - 1) else { break };
        let start = if number == span.start.line { span.start.column as usize - 1 } else { 0 };
        let end = if number == span.end.line { span.end.column as usize - 1 } else { line.len() };
        parts.push(line.chars().take(end).skip(start).collect::<String>().trim().to_owned());
    }
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::parse_agent;
    use super::*;

    #[test]
    fn mask_covers_only_secrets() {
        for (text, shown) in [
            ("url: \"https://é:a b@h/v\"\n", "url: \"https://*****@h/v\"\n"),
            ("url: https://u:p@s #s@h/v", "url: https://********@h/v"),
            ("a: {exec: [/bin/x, -p, s], fal: 1}", "a: {exec: [/bin/x, *****], fal: 1}"),
            ("hooks:\n  a: /bin/x s\nnode: a b", "hooks:\n  a: /bin/x *\nnode: a b"),
        ] {
            assert_eq!(masked(text), shown);
        }
        for plain in [
            "url: ssh://git@h:22/v\nurl: git@h:v  # ask ops@example.org\nproxy: http://p:3128\n",
            "checks:\n  a: {tcp: \"localhost:80\", fall: 2}\n  b:\n    exec: [/bin/true]\n",
        ] {
            assert_eq!(masked(plain), plain);
        }
    }

    /// Mistakes beside a password, whose place is `PW`.
    const MISTAKES: [&str; 14] = [
        "source:\n  git:\n    url: http://bot:PW@host/v\n",
        "source: {git: {url: \"https://bot:PW@host/v\", pol: 1s}}\n",
        "source: {git: {url: https://bot:PW@host/v, pol: 1s}}\n",
        "source: {git: {url: /v, proxy: 'bot:PW@host:3128'}}\n",
        "source: ssh://bot:PW@host/v\n",
        "checks:\n  db: {http: \"http://bot:PW@host/\"}\n",
        "checks:\n  db: {exec: [/bin/x, '-pPW', ping}\n",
        "checks:\n  db: {exec: [/bin/x, -p, PW, ping], fal: 1}\n",
        "checks:\n  db: {exce: [/bin/x,\n    \"-pPW\"]]}\n",
        "checks:\n  db:\n    exec: /bin/x -pPW\n",
        "checks:\n  db:\n    exec:\n    - x\n    - PW\n",
        "checks:\n  db: \"PASSWORD=PW /bin/x\"\n",
        "checks:\n  db:\n    exec: >\n      /bin/x -p PW\n",
        "hooks: {acquired: /bin/x -p PW}\n",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2000) })]

        #[test]
        fn no_error_shows_a_password(
            mistake in proptest::sample::select(&MISTAKES[..]),
            password in "(Q|Q|%2Q|://| #|[ -/:-@\\[-`{-~é]){1,10}",
        ) {
            let text = format!("apiVersion: rendezvip/v1\nkind: Agent\n{mistake}");
            let text = text.replace("PW", &password);
            let problems = parse_agent(text.as_bytes(), "node.yaml").err().unwrap_or_default();
            let shown = format!("{}{problems:?}", masked(&text));
            prop_assert!(!shown.contains('Q'), "{shown}");
        }

        #[test]
        fn mask_keeps_all_columns(text in "(url:|exec: |://|ssh|[@:/ ,\"é\n\\[\\]{]|[a-c]){0,24}") {
            prop_assert_eq!(masked(&text).chars().count(), text.chars().count());
        }
    }
}
