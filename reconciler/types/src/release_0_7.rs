//! Needed only beside 0.7.0, whose notes have no [`Detail`] and are recognised by their sentences.

use serde::Deserialize;

use crate::note::{Detail, Note, Reason};

/// The `may-stop` of 0.7.0 compares this sentence letter by letter.
pub(crate) const CUT_OFF: &str = "reaches its peers only by `otherAddresses`: check its cable and \
                                  its switch port; other nodes serve its VIPs";

/// The detail that a sentence of 0.7.0 implies.
pub fn detail_of(reason: &Reason, message: &str) -> Option<Detail> {
    match reason {
        Reason::PathDown if message == CUT_OFF => Some(Detail::CutOff),
        Reason::HostSetting if message.starts_with("gossip.bind is ") => Some(Detail::WrongBind),
        Reason::Stalled if message.starts_with("RV0401") || message.starts_with("RV0404") => {
            Some(Detail::FailedFetch)
        }
        _ => None,
    }
}

/// A note in a status of either version.
#[derive(Deserialize)]
pub(crate) struct ReadNote {
    reason: Reason,
    message: String,
    detail: Option<Detail>,
}

impl From<ReadNote> for Note {
    fn from(ReadNote { reason, message, detail }: ReadNote) -> Self {
        let detail = detail.or_else(|| detail_of(&reason, &message));
        Self { reason, message, detail }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(note: serde_json::Value) -> Option<Detail> {
        serde_json::from_value::<Note>(note).unwrap().detail
    }

    #[test]
    fn sentences_imply_their_details() {
        let failed_fetch = Note::new(Reason::Stalled, "RV0401: refused").with(Detail::FailedFetch);
        for note in [Note::cut_off(), Note::wrong_bind("0.0.0.0:7847"), failed_fetch] {
            assert_eq!(read(json!({"reason": note.reason, "message": note.message})), note.detail);
        }
        assert_eq!(read(json!({"reason": "Stalled", "message": "RV0402: invalid"})), None);
    }

    /// The next release may reword the sentence.
    #[test]
    fn field_needs_no_sentence() {
        let note = json!({"reason": "PathDown", "message": "other words", "detail": "CutOff"});
        assert_eq!(read(note), Some(Detail::CutOff));
    }
}
