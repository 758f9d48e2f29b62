//! Needed only beside 0.7.0.

/// Writes `withoutVote` beside `noVote`, and reads either. The `may-stop` of 0.7.0 compares the
/// sentences in `withoutVote` letter by letter.
pub(crate) mod without_vote {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use rendezvip_membership::protocol::NoVote;
    use rendezvip_types::name::NodeName;

    const SENTENCES: [(NoVote, &str); 5] = [
        (
            NoVote::EmptyDisk,
            "its disk is empty, and it reaches too few voters to rule out later ones",
        ),
        (NoVote::Unreachable, "it is not reachable"),
        (NoVote::LacksRunning, "it has not loaded the commit that the cluster runs"),
        (NoVote::LacksNewest, "it has not loaded the newest commit"),
        (NoVote::Awaited, "it gets a vote once the other nodes agree"),
    ];

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct BothKeys {
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        no_vote: BTreeMap<NodeName, NoVote>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        without_vote: BTreeMap<NodeName, String>,
    }

    pub(crate) fn serialize<S: Serializer>(
        reasons: &BTreeMap<NodeName, NoVote>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut both = BothKeys { no_vote: reasons.clone(), without_vote: BTreeMap::new() };
        for (node, why) in reasons {
            if let Some((_, sentence)) = SENTENCES.iter().find(|(known, _)| known == why) {
                both.without_vote.insert(node.clone(), (*sentence).to_owned());
            }
        }
        both.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<NodeName, NoVote>, D::Error> {
        let BothKeys { mut no_vote, without_vote } = BothKeys::deserialize(deserializer)?;
        for (node, sentence) in without_vote {
            let known = SENTENCES.iter().find(|(_, known)| *known == sentence);
            no_vote.entry(node).or_insert(known.map_or(NoVote::Awaited, |(why, _)| *why));
        }
        Ok(no_vote)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::snapshot::ViewStatus;
    use rendezvip_membership::protocol::NoVote;

    #[test]
    fn either_key_names_the_reason() {
        let without_vote = [("edge-c".parse().unwrap(), NoVote::LacksRunning)].into();
        let view = ViewStatus { without_vote, ..ViewStatus::default() };
        let written = json!(view);
        assert_eq!(written["noVote"], json!({"edge-c": "LacksRunning"}));
        let sentence = "it has not loaded the commit that the cluster runs";
        assert_eq!(written["withoutVote"], json!({"edge-c": sentence}));
        for missing in ["noVote", "withoutVote"] {
            let mut written = written.clone();
            written.as_object_mut().unwrap().remove(missing);
            assert_eq!(serde_json::from_value::<ViewStatus>(written).unwrap(), view);
        }
    }
}
