//! Defines the findings about a cluster, and the assessment that sums them up. Both appear in
//! `rendezvip status --format json`, so the field names are an interface.

use serde::{Deserialize, Serialize};

use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Grade, Note, Reason};

/// The verdict on a cluster. Every output renders it, and none judges by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// The grade of the gravest finding.
    pub grade: Grade,
    /// Whether the VIPs are served, and the gravest problem, in one sentence without times.
    pub headline: String,
    /// The causes as sentences, the gravest first.
    pub findings: Vec<Finding>,
    /// The operator's next step. `None` if nobody has to act.
    pub next: Option<String>,
}

impl Assessment {
    /// Whether any finding has this reason.
    pub fn has(&self, reason: &Reason) -> bool {
        has(&self.findings, reason)
    }
}

/// The part of a cluster that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// The whole cluster, as the reporting node sees it.
    Cluster,
    /// One node, or several with the same finding.
    Nodes(Vec<NodeName>),
    /// VIPs of one pool.
    Pool(PoolName),
}

/// A problem, or a state that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of the finding, which decides its grade.
    pub reason: Reason,
    /// The affected part.
    pub subject: Subject,
    /// The cause, for people.
    pub message: String,
    /// The step that ends the problem.
    pub remedy: Option<String>,
}

impl Finding {
    /// A finding about the whole cluster.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, subject: Subject::Cluster, message: message.into(), remedy: None }
    }

    /// The finding, limited to a part of the cluster.
    #[must_use]
    pub fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }

    /// The finding with a remedy that is more precise than the usual one of its reason.
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// The nodes that the finding is about.
    pub fn nodes(&self) -> &[NodeName] {
        match &self.subject {
            Subject::Nodes(nodes) => nodes,
            Subject::Cluster | Subject::Pool(_) => &[],
        }
    }

    /// The cause and the remedy in one text, as a condition has them.
    pub(crate) fn full_message(&self) -> String {
        match &self.remedy {
            Some(remedy) => format!("{}; {remedy}", self.message),
            None => self.message.clone(),
        }
    }
}

impl From<Note> for Finding {
    fn from(note: Note) -> Self {
        Self::new(note.reason, note.message)
    }
}

/// Whether any of the findings has this reason.
pub(super) fn has(findings: &[Finding], reason: &Reason) -> bool {
    findings.iter().any(|finding| finding.reason == *reason)
}
