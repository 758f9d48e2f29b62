//! Notes about statements that are not carried over as they are.

use std::str::FromStr;

use super::syntax::Statement;
use crate::draft::{Draft, Fate};
use crate::shell::{hidden_files, without_arguments};

/// The value of a directive. Without a valid one, a note says what counts instead.
pub(crate) fn value<T: FromStr>(
    statement: &Statement,
    instead: &str,
    draft: &mut Draft,
) -> Option<T> {
    let word = statement.word(1).unwrap_or_default();
    let value = word.parse().ok();
    if value.is_none() {
        let why = if word.contains('$') {
            "no given file defines this value"
        } else {
            "not a valid value"
        };
        lost(statement, &format!("{why}; {instead}"), draft);
    }
    value
}

/// Notes that a statement is not carried over.
pub(crate) fn lost(statement: &Statement, why: &str, draft: &mut Draft) {
    let what = if statement.words.is_empty() {
        "a block without a name".to_owned()
    } else {
        shown(statement)
    };
    draft.note(Fate::Lost, statement.place.at(), format!("{what}: {why}"));
}

/// Notes a statement that keepalived does not know either. Its value may be a password.
pub(crate) fn unknown(statement: &Statement, draft: &mut Draft) {
    let words = statement.words.iter().take(1).cloned().collect();
    let name = Statement { words, block: Vec::new(), place: statement.place.clone(), ..*statement };
    lost(&name, "unknown in this place; look for a typo or a missing brace", draft);
}

/// Notes that a statement works differently.
pub(crate) fn differs(statement: &Statement, how: &str, draft: &mut Draft) {
    draft.note(Fate::Differs, statement.place.at(), format!("{}: {how}", shown(statement)));
}

/// Adds a step for a statement whose effect the operator must restore.
pub(crate) fn needs_step(statement: &Statement, task: &str, draft: &mut Draft) {
    draft.require(statement.place.at(), format!("Review `{}`", shown(statement)), task);
}

/// Adds advice on a statement whose effect may differ, depending on a script.
pub(crate) fn advise(statement: &Statement, advice: &str, draft: &mut Draft) {
    draft.advise(format!("Read the script of `{}`. {advice}", shown(statement)));
}

/// Notes programs in folders that the service does not see.
pub(crate) fn note_hidden(command: &str, at: (&str, u32), draft: &mut Draft) {
    for path in hidden_files(command) {
        let message = format!(
            "{path}: the service does not see this directory, so the command would fail; copy it, \
             as the next steps say"
        );
        draft.note(Fate::Lost, at, message);
        let task = "The service sees no files in /home, /root, /tmp and /var/tmp. The step \
                    \"Replace the placeholders\" has the commands.";
        draft.require(at, format!("Move {path}"), task);
    }
}

/// The statement in one line, without secrets.
fn shown(statement: &Statement) -> String {
    let keyword = statement.keyword();
    if ["auth_pass", "key", "password"].contains(&keyword) {
        return keyword.to_owned();
    }
    let is_command = keyword == "script" || keyword.starts_with("notify");
    let has_quoted_text = statement.words.iter().any(|word| word.contains(char::is_whitespace));
    if (is_command || has_quoted_text) && statement.words.len() > 1 {
        return format!("{keyword} {}", without_arguments(&statement.words[1..].join(" ")));
    }
    statement.words.join(" ")
}
