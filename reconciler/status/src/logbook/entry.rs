//! Defines an entry of the logbook, and the order of the entries.

use crate::commit_text::cut;
use rendezvip_types::revision::with_short_hashes;

/// Maximum number of characters that an entry quotes from a note or an error.
const MAX_QUOTED: usize = 100;

/// Maximum number of nodes that an entry names.
pub(super) const MAX_NAMED: usize = 3;

/// The kinds of events, the gravest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gravity {
    /// Clients get no answer, or did not until now.
    Outage,
    /// A host, its link or its service has failed.
    Failure,
    /// A failure that is over.
    PastFailure,
    /// A commit is refused or undone.
    Refusal,
    /// A move, or an event that usually causes one: a commit runs, or a host stops or returns.
    Change,
    /// Another problem.
    Problem,
    /// Anything else.
    Remark,
}

/// An event with its effect on the VIPs.
#[derive(Clone)]
pub(crate) struct Entry {
    pub gravity: Gravity,
    pub text: String,
    /// The positions at which the text may end without becoming untrue.
    ends: Vec<usize>,
}

impl Entry {
    pub(crate) fn new(gravity: Gravity, text: impl Into<String>) -> Self {
        Self { gravity, text: text.into(), ends: Vec::new() }
    }

    /// Adds a clause that a subject may leave out.
    pub(crate) fn add(&mut self, clause: &str) {
        self.ends.push(self.text.len());
        self.text += clause;
    }

    /// Puts the event in front that has caused this one.
    pub(crate) fn follow(&mut self, cause: &Self) {
        let front = format!("{}; ", cause.text);
        self.text.insert_str(0, &front);
        self.ends.iter_mut().for_each(|end| *end += front.len());
        self.gravity = self.gravity.min(cause.gravity);
    }

    /// The text, and then the text with one clause fewer each time.
    pub(crate) fn shorter_forms(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.text.len())
            .chain(self.ends.iter().rev().copied())
            .map(|end| &self.text[..end])
    }
}

/// The problem in a message, without error codes and without the remedy.
pub(super) fn gist(message: &str) -> String {
    let first = message.split(['\n', ';']).next().unwrap_or_default();
    let is_code = |part: &&str| part.trim_start_matches("error[").starts_with("RV0");
    let parts: Vec<&str> = first.split(": ").filter(|part| !is_code(part)).collect();
    cut(&with_short_hashes(&parts.join(": ")), MAX_QUOTED)
}

/// The verb for this number of VIPs or nodes.
pub(super) const fn is_or_are(number: usize) -> &'static str {
    if number == 1 { "is" } else { "are" }
}
