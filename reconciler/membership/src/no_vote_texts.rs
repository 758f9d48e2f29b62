//! Keeps the sentences that builds up to 0.4.0 compare letter by letter. They are an encoding:
//! another wording would change the answer of `may-stop` there.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::protocol::NoVote;

/// A value of `withoutVote` in the JSON of a status.
const fn encoded(why: NoVote) -> &'static str {
    match why {
        NoVote::EmptyDisk => {
            "its disk is empty, and it reaches too few voters to rule out later ones"
        }
        NoVote::Unreachable => "it is not reachable",
        NoVote::LacksRunning => "it has not loaded the commit that the cluster runs",
        NoVote::LacksNewest => "it has not loaded the newest commit",
        NoVote::Awaited => "it gets a vote once the other nodes agree",
    }
}

impl Serialize for NoVote {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(encoded(*self))
    }
}

impl<'de> Deserialize<'de> for NoVote {
    /// An unknown sentence stands for a node that is no voter yet.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let known = [Self::EmptyDisk, Self::Unreachable, Self::LacksRunning, Self::LacksNewest];
        Ok(known.into_iter().find(|why| encoded(*why) == text).unwrap_or(Self::Awaited))
    }
}
