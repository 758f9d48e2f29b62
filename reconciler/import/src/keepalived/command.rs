//! The command of a `script` or a `notify*`, as keepalived runs it.
//!
//! keepalived runs a program without a shell, so `&` in a URL is literal. Versions before 2.0 used
//! a shell, and the commands of some configurations still need one.

use std::iter::Peekable;
use std::str::Chars;

use super::notes::{differs, lost, needs_step};
use super::syntax::Statement;
use crate::draft::Draft;
use crate::shell::quoted;

/// A command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Command {
    /// A program and its arguments.
    Program(Vec<String>),
    /// A text for a shell.
    Shell(String),
}

/// Reads the command of a statement, and notes what is special about it.
pub(crate) fn read(statement: &Statement, text: &str, draft: &mut Draft) -> Command {
    // keepalived before 2.3.2 took `\"` for a quotation mark. Later versions take it literally,
    // and few commands run with both.
    let plain = text.replace("\\\"", "\"");
    let command = Command::parse(&plain);
    if plain != text && command != Command::parse(text) {
        let how = "`\\\"` encloses an argument here, as before keepalived 2.3.2; later versions \
                   take it literally";
        differs(statement, how, draft);
    }
    // A leading `<` marks a port probe such as `</dev/tcp/127.0.0.1/80`; see `probe`.
    if matches!(&command, Command::Shell(text) if !text.starts_with('<')) {
        let how = "runs in a shell here; keepalived 2.0 and later have none, and pass operators \
                   such as `&&` as arguments";
        differs(statement, how, draft);
    }
    // The built-in definitions of keepalived, such as `${_ENV NAME}`.
    if text.contains("${_") {
        needs_step(statement, "Enter the value of its definition in hosts/.", draft);
        lost(
            statement,
            "only the host knows the value of this definition; enter it in hosts/",
            draft,
        );
    }
    command
}

impl Command {
    /// The program that starts first.
    pub(crate) fn program(&self) -> &str {
        match self {
            Self::Program(words) => words.first().map_or("", String::as_str),
            Self::Shell(text) => text.split_whitespace().next().unwrap_or_default(),
        }
    }

    /// The command in a text without outer quotes.
    pub(crate) fn parse(text: &str) -> Self {
        let words = words(text);
        if needs_shell(&words) {
            return Self::Shell(text.trim().to_owned());
        }
        Self::Program(words.into_iter().map(|word| word.text).collect())
    }

    /// The command for a shell.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Program(words) => {
                words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
            }
            Self::Shell(text) => text.clone(),
        }
    }
}

#[derive(Default)]
struct Word {
    text: String,
    has_quotes: bool,
}

fn needs_shell(words: &[Word]) -> bool {
    let Some(first) = words.first() else { return false };
    let starts_with_keyword = !first.has_quotes && matches!(&*first.text, "!" | "if" | "exit");
    starts_with_keyword || words.iter().any(|word| !word.has_quotes && has_operator(&word.text))
}

fn has_operator(word: &str) -> bool {
    matches!(word, "&&" | "||" | "|" | "&")
        || word.starts_with(['(', '`'])
        || word.contains(['<', '>'])
        || word.contains("$(")
        || word.ends_with(';')
}

fn words(text: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let mut word: Option<Word> = None;
    let mut quote = None;
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default().has_quotes = true;
            }
            (_, '\\') => word.get_or_insert_default().text.extend(escaped(&mut rest)),
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().text.push(c),
        }
    }
    words.extend(word);
    words
}

/// The character that a backslash and the text after it stand for.
fn escaped(rest: &mut Peekable<Chars<'_>>) -> Option<char> {
    let first = rest.next()?;
    let (radix, mut value) = match first {
        'x' if rest.peek().is_some_and(char::is_ascii_hexdigit) => (16, 0),
        '0'..='7' => (8, first.to_digit(8)?),
        'a' => return Some('\x07'),
        'b' => return Some('\x08'),
        'E' => return Some('\x1b'),
        'f' => return Some('\x0c'),
        'n' => return Some('\n'),
        'r' => return Some('\r'),
        't' => return Some('\t'),
        'v' => return Some('\x0b'),
        'c' => return rest.next().and_then(|c| char::from_u32(u32::from(c) & 0x1f)),
        other => return Some(other),
    };
    for _ in 0..2 {
        let Some(digit) = rest.peek().and_then(|c| c.to_digit(radix)) else { break };
        value = value * radix + digit;
        rest.next();
    }
    char::from_u32(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of keepalived.conf(5) in other words, and commands that need a shell.
    #[test]
    fn arguments_are_those_of_keepalived() {
        let program = |words: &[&str]| {
            Command::Program(words.iter().map(|word| (*word).to_owned()).collect())
        };
        for (text, wanted) in [
            (
                "/opt/tell  https://x/?a=1&b=2 ';'",
                program(&["/opt/tell", "https://x/?a=1&b=2", ";"]),
            ),
            (
                r#"/opt/tell ' a\x20f\x69le' "it's" \"x"#,
                program(&["/opt/tell", " a file", "it's", "\"x"]),
            ),
            ("pidof a && pidof b", Command::Shell("pidof a && pidof b".to_owned())),
            ("kill -0 `cat /run/a.pid`", Command::Shell("kill -0 `cat /run/a.pid`".to_owned())),
            ("/opt/up -q 1>&2", Command::Shell("/opt/up -q 1>&2".to_owned())),
            ("/opt/up>/dev/null", Command::Shell("/opt/up>/dev/null".to_owned())),
            ("/opt/up '<a>'", program(&["/opt/up", "<a>"])),
        ] {
            assert_eq!(Command::parse(text), wanted);
        }
        assert_eq!(program(&["/opt/tell", "a&b", "it's"]).text(), r#"/opt/tell 'a&b' "it's""#);
    }
}
