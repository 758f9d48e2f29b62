//! Converts notes to and from text, for fields that hold a single sentence in earlier builds.

use serde::{Deserialize, Deserializer, Serializer};

use crate::note::{Note, Reason};

/// The separator between the sentences of two notes.
const BETWEEN: &str = "; ";

/// The beginnings by which the reason of a sentence is recognised. Earlier builds send no reasons.
const SENTENCES: [(&str, Reason); 7] = [
    ("all checks fail everywhere", Reason::AllChecksFailing),
    ("drained by hand", Reason::Drained),
    ("not offered", Reason::NotOffered),
    ("behind: ", Reason::Behind),
    ("removed from outside", Reason::RemovedFromOutside),
    ("status not written", Reason::StatusNotWritten),
    ("host setting: ", Reason::HostSetting),
];

/// The note of a node whose build sends a sentence alone.
fn of_sentence(sentence: &str) -> Note {
    let reason = SENTENCES.into_iter().find(|(beginning, _)| sentence.starts_with(beginning));
    Note::new(reason.map_or(Reason::Stalled, |(_, reason)| reason), sentence)
}

/// The notes as two texts: their sentences, and the word of each with the length of its sentence.
/// An earlier build reads the sentences alone, and takes the first one for the kind of all.
pub(super) fn to_texts(notes: &[Note]) -> (String, String) {
    let sentences: Vec<&str> = notes.iter().map(|note| note.message.as_str()).collect();
    let words: Vec<String> =
        notes.iter().map(|note| format!("{} {}", note.reason, note.message.len())).collect();
    (sentences.join(BETWEEN), words.join(" "))
}

/// The notes in these texts. `words` is empty if an earlier build wrote them.
pub(super) fn from_texts(sentences: &str, words: &str) -> Vec<Note> {
    let mut notes = Vec::new();
    let mut at = 0_usize;
    let mut words = words.split(' ');
    while let (Some(word), Some(length)) = (words.next(), words.next()) {
        let Ok(length) = length.parse() else { break };
        let Some(end) = at.checked_add(length) else { break };
        let Some(message) = sentences.get(at..end) else { break };
        notes.push(Note::new(word.into(), message));
        at = end.saturating_add(BETWEEN.len());
    }
    if notes.is_empty() && !sentences.is_empty() {
        notes.push(of_sentence(sentences));
    }
    notes
}

/// Notes in one text, for a field that held a sentence before.
pub(crate) mod one_text {
    use super::*;

    pub fn serialize<S: Serializer>(notes: &[Note], serializer: S) -> Result<S::Ok, S::Error> {
        let (sentences, words) = to_texts(notes);
        serializer.serialize_str(&if notes.is_empty() {
            sentences
        } else {
            format!("{words}\n{sentences}")
        })
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Note>, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (words, sentences) = text.split_once('\n').unwrap_or(("", &text));
        Ok(from_texts(sentences, words))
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
            Note::new(Reason::Stalled, "RV0401: 1 2 3"),
        ];
        for count in 0..=notes.len() {
            let (sentences, words) = to_texts(&notes[..count]);
            assert_eq!(from_texts(&sentences, &words), notes[..count]);
        }
    }

    #[test]
    fn sentence_of_earlier_build_has_a_reason() {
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
