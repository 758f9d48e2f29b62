//! Defines the conditions Ready, Reconciling and Stalled, in the style of Kubernetes' kstatus.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::finding::Finding;
use super::wall_time::WallTime;

/// The type of a condition, in the order of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConditionType {
    /// The cluster serves the declared state.
    Ready,
    /// The cluster is changing towards the declared state, without a need to act.
    Reconciling,
    /// The cluster cannot reach the declared state until an operator acts.
    Stalled,
}

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Truth {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// The node cannot tell.
    Unknown,
}

impl From<bool> for Truth {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// One condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The type of the condition.
    #[serde(rename = "type")]
    pub kind: ConditionType,
    /// Whether the condition holds.
    pub status: Truth,
    /// The reason for programs: one CamelCase word.
    pub reason: String,
    /// The reason for people.
    pub message: String,
    /// The time of the latest change of `status`.
    #[serde(rename = "lastTransitionTime")]
    pub since: WallTime,
}

impl Condition {
    /// A condition whose status has changed at `since`.
    pub fn new(
        kind: ConditionType,
        status: Truth,
        reason: &str,
        message: impl Into<String>,
        since: WallTime,
    ) -> Self {
        Self { kind, status, reason: reason.to_owned(), message: message.into(), since }
    }

    /// The condition Ready, which this finding makes false.
    pub fn not_ready(finding: &Finding, since: WallTime) -> Self {
        let reason = finding.reason.as_str();
        Self::new(ConditionType::Ready, Truth::False, reason, finding.full_message(), since)
    }

    /// Whether the condition reports a problem or a change: not ready, reconciling or stalled.
    pub fn is_bad(&self) -> bool {
        match self.kind {
            ConditionType::Ready => self.status == Truth::False,
            ConditionType::Reconciling | ConditionType::Stalled => self.status == Truth::True,
        }
    }
}

/// Copies the transition times from `previous` to the conditions in `fresh` whose status is the
/// same, and sorts them. By the API conventions of Kubernetes, a new reason or message does not
/// change that time.
pub fn carry_over(previous: &[Condition], fresh: &mut [Condition]) {
    for condition in fresh.iter_mut() {
        if let Some(before) =
            previous.iter().find(|b| b.kind == condition.kind && b.status == condition.status)
        {
            condition.since = before.since;
        }
    }
    fresh.sort_by_key(|condition| condition.kind);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let old = WallTime::from_millis(1000);
        let new = WallTime::from_millis(2000);
        let before = [
            Condition::new(ConditionType::Ready, Truth::True, "Running", "a", old),
            Condition::new(ConditionType::Stalled, Truth::False, "Fine", "", old),
        ];
        let mut after = [
            Condition::new(ConditionType::Stalled, Truth::True, "InvalidManifests", "", new),
            Condition::new(ConditionType::Ready, Truth::True, "Running", "b", new),
        ];
        carry_over(&before, &mut after);
        assert_eq!(
            after.iter().map(|c| (c.kind, c.since)).collect::<Vec<_>>(),
            [(ConditionType::Ready, old), (ConditionType::Stalled, new)]
        );
        assert_eq!(
            serde_json::to_string(&after[1]).unwrap(),
            r#"{"type":"Stalled","status":"True","reason":"InvalidManifests","message":"","lastTransitionTime":"1970-01-01T00:00:02Z"}"#
        );
    }
}
