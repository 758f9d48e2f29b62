//! Whether a pair with `tieBreaker: git` survives the next failure, in one sentence.
//!
//! In: a [`Snapshot`]. Out: a [`TieSummary`]. Not here: each node's own verdict (`engine`), the places that show it (`page`, `cli`).

use super::snapshot::{MemberState, MemberStatus, Snapshot};

/// The state of the tie-breaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TieSummary {
    /// Either node can take over from the other.
    pub is_armed: bool,
    /// The details.
    pub sentence: String,
}

impl Snapshot {
    /// The state of the tie-breaker. `None` if no live node reports one.
    pub fn tie(&self) -> Option<TieSummary> {
        let is_alive = |member: &&MemberStatus| member.state == MemberState::Alive || member.node == self.node;
        let live = || self.members.iter().filter(is_alive).filter_map(|member| Some((member, member.tie.as_ref()?)));
        live().next()?;
        let away = self.members.iter().find(|member| !is_alive(member));
        let state = |member: &MemberStatus| if member.state == MemberState::Left { "stopped" } else { "silent" };
        let winner = live().find_map(|(member, tie)| Some((&member.node, tie.won_with?.to_string())));
        let unarmed = live()
            .filter_map(|(member, tie)| Some(format!("{} cannot take over: {}", member.node, tie.reason.as_ref()?)));
        let unarmed: Vec<String> = unarmed.collect();
        let sentence = match (winner, away) {
            (Some((winner, commit)), Some(away)) => {
                let (since, commit) = (away.since.whole_second(), &commit[..12]);
                format!("{winner} has served alone since {since} (commit {commit}); {} is {}", away.node, state(away))
            }
            _ if !unarmed.is_empty() => unarmed.join("; "),
            (_, Some(away)) => format!("{} is {}", away.node, state(away)),
            (Some((winner, _)), None) => format!("{winner} holds the ticket"),
            (None, None) if live().count() < 2 => "only one node has loaded `tieBreaker`".to_owned(),
            (None, None) => {
                let push = live().filter_map(|(_, tie)| tie.push_millis).max().unwrap_or_default();
                let sentence = format!("either node can take over, a push takes {push} ms");
                return Some(TieSummary { is_armed: true, sentence });
            }
        };
        Some(TieSummary { is_armed: false, sentence })
    }
}
