//! Says in one sentence whether a pair with `tieBreaker: git` survives the next failure.

use super::snapshot::{MemberState, MemberStatus, Snapshot};
use rendezvip_membership::record::TieState;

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
        let mut live = Vec::new();
        let mut away = None;
        for member in &self.members {
            if member.state != MemberState::Alive && member.node != self.node {
                away.get_or_insert(member);
            } else if let Some(tie) = &member.tie {
                live.push((&member.node, tie));
            }
        }
        if live.is_empty() {
            return None;
        }
        let state = |member: &MemberStatus| member.state.in_words();
        let winner = live.iter().find_map(|(node, tie)| Some((node, tie.won_with?.to_string())));
        let mut unarmed = Vec::new();
        for (node, tie) in &live {
            match &tie.state {
                TieState::Armed => {}
                TieState::BorrowedVote(risk) => {
                    unarmed.push(format!("{node} serves alone: {risk}"))
                }
                TieState::Unarmed(why) => unarmed.push(format!("{node} cannot take over: {why}")),
            }
        }
        let sentence = match (winner, away) {
            (Some((winner, commit)), Some(away)) => {
                let since = away.since.whole_second();
                let commit = &commit[..12];
                format!(
                    "{winner} has served alone since {since} (commit {commit}); {} is {}",
                    away.node,
                    state(away)
                )
            }
            _ if !unarmed.is_empty() => unarmed.join("; "),
            (_, Some(away)) => format!("{} is {}", away.node, state(away)),
            (Some((winner, _)), None) => format!("{winner} holds the ticket"),
            (None, None) if live.len() < 2 => "only one node has loaded `tieBreaker`".to_owned(),
            (None, None) => {
                let push =
                    live.iter().filter_map(|(_, tie)| tie.push_millis).max().unwrap_or_default();
                let sentence = format!("either node can take over, a push takes {push} ms");
                return Some(TieSummary { is_armed: true, sentence });
            }
        };
        Some(TieSummary { is_armed: false, sentence })
    }
}
