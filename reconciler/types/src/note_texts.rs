//! Converts notes to and from text, for the fields of recordings that have room for one sentence.
//!
//! The notes become two texts. The *messages* are joined. The *index* has the reason, any detail,
//! and the length in bytes of each message:
//!
//! ```text
//! messages   drained by hand; no route
//! index      Drained 15 Stalled/FailedFetch 8
//! ```

use serde::{Deserialize, Deserializer, Serializer};

use crate::note::{Note, Reason};

const SEPARATOR: &str = "; ";

/// The first recordings have no index, so the beginning of the message tells the reason.
const BEGINNINGS: [(&str, Reason); 7] = [
    ("all checks fail everywhere", Reason::AllChecksFailing),
    ("drained by hand", Reason::Drained),
    ("not offered", Reason::NotOffered),
    ("behind: ", Reason::Behind),
    ("removed from outside", Reason::RemovedFromOutside),
    ("status not written", Reason::StatusNotWritten),
    ("host setting: ", Reason::HostSetting),
];

/// The messages and the index of these notes.
pub fn to_texts(notes: &[Note]) -> (String, String) {
    let mut messages = Vec::new();
    let mut index = Vec::new();
    for note in notes {
        messages.push(note.message.as_str());
        let detail = note.detail.as_ref().map(|detail| format!("/{detail}")).unwrap_or_default();
        index.push(format!("{}{detail} {}", note.reason, note.message.len()));
    }
    (messages.join(SEPARATOR), index.join(" "))
}

/// The notes in these texts. Without a usable index, all messages are one note.
pub fn from_texts(messages: &str, index: &str) -> Vec<Note> {
    let notes = split_by_index(messages, index);
    if notes.is_empty() && !messages.is_empty() {
        return vec![Note::new(guess_reason(messages), messages)];
    }
    notes
}

/// The notes up to the first entry of the index that does not fit the messages.
fn split_by_index(mut messages: &str, index: &str) -> Vec<Note> {
    let mut notes = Vec::new();
    let mut words = index.split(' ');
    while let (Some(reason), Some(length)) = (words.next(), words.next()) {
        let Ok(length) = length.parse() else { break };
        let Some((message, rest)) = messages.split_at_checked(length) else { break };
        notes.push(match reason.split_once('/') {
            Some((reason, detail)) => Note::new(reason.into(), message).with(detail.into()),
            None => Note::new(reason.into(), message),
        });
        let Some(later) = rest.strip_prefix(SEPARATOR) else { break };
        messages = later;
    }
    notes
}

fn guess_reason(message: &str) -> Reason {
    let known = BEGINNINGS.into_iter().find(|(beginning, _)| message.starts_with(beginning));
    known.map_or(Reason::Stalled, |(_, reason)| reason)
}

/// Stores notes in one field of a recording: the index, a line break, and the messages.
pub mod one_text {
    use super::*;

    /// Writes the notes as one text.
    pub fn serialize<S: Serializer>(notes: &[Note], serializer: S) -> Result<S::Ok, S::Error> {
        if notes.is_empty() {
            return serializer.serialize_str("");
        }
        let (messages, index) = to_texts(notes);
        serializer.serialize_str(&format!("{index}\n{messages}"))
    }

    /// Reads the notes from one text.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Note>, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (index, messages) = text.split_once('\n').unwrap_or(("", &text));
        Ok(from_texts(messages, index))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn notes_survive_as_texts() {
        let notes = [
            Note::new(Reason::Drained, "drained by hand: ü; until `rendezvip resume`"),
            Note::new(Reason::Unknown("Eclipsed".to_owned()), ""),
            Note::new(Reason::Stalled, "RV0401: 1 2 3").with(crate::note::Detail::FailedFetch),
        ];
        for count in 0..=notes.len() {
            let (sentences, words) = to_texts(&notes[..count]);
            assert_eq!(from_texts(&sentences, &words), notes[..count]);
        }
    }

    #[test]
    fn sentence_without_index_has_a_reason() {
        let reason = |sentence: &str| from_texts(sentence, "").remove(0).reason;
        assert_eq!(
            reason("drained by hand: it takes no VIP until `rendezvip resume`"),
            Reason::Drained
        );
        assert_eq!(reason("RV0401: connection refused"), Reason::Stalled);
        assert_eq!(from_texts("", ""), []);
    }

    proptest! {
        #[test]
        fn arbitrary_texts_are_harmless(sentences in ".{0,40}", words in "[A-Za-z ]{0,9}( [0-9]{0,21}){0,5}") {
            prop_assert!(from_texts(&sentences, &words).iter().all(|note| sentences.contains(&note.message)));
        }
    }
}
