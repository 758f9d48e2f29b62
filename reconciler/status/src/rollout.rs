//! Reads and writes `status/rollout.yaml`. The file names the commit that waits for other clusters.
//! It also tells the clusters that follow this one for how long the running commit has had no
//! incident.
//!
//! A cluster tells its followers that a soak time is over, by its own clock. So a cluster that is
//! switched off proves nothing, and no clocks of two sites are compared.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::document::{API_VERSION, Document, Files, document};
use super::snapshot::Snapshot;
use super::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::duration::{in_unit, in_words};
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::revision::Revision;

/// The path of the file below `status/`.
pub const FILE: &str = "rollout.yaml";

/// After this time without a confirmation, the other cluster is probably off.
const CONFIRMATION: Duration = Duration::from_secs(120);

/// The conditions of the newest revision on other clusters, and those that are still open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// The clusters that run a revision first.
    pub after: Vec<ClusterName>,
    /// For how long the clusters in `after` have to run a revision without an incident.
    pub soak_seconds: u64,
    /// The newest revision, while it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,
    /// The undo that is in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// The reason of the `rollout hold` that is in force, which may be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
}

/// An operator's order to run the previous manifests instead of those in git.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Undo {
    /// The revision that ran when the order was given.
    pub from: Revision,
    /// The generation of `from`.
    pub from_digest: Digest,
    /// The revision to which the cluster returns.
    pub to: Revision,
    /// The generation of `to`.
    pub to_digest: Digest,
    /// The time of the order.
    pub since: WallTime,
    /// The node on which the order was given.
    pub node: NodeName,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The reason of a `rollout hold` that is in force as well. A revert then waits, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
}

impl Undo {
    /// Says that the source and the cluster differ, since when and why.
    pub fn sentence(&self) -> String {
        let source = if self.from.commit().is_some() { "git" } else { "the directory" };
        let since = self.since.whole_second();
        format!("{source} and the cluster differ since {since}: {}", self.action())
    }

    /// Says what the operator did.
    pub fn action(&self) -> String {
        let Self { node, from, to, reason, .. } = self;
        let why = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
        format!(
            "`rendezvip undo` on {node} took back {} and returned to {}{why}",
            from.short(),
            to.short()
        )
    }
}

/// A valid revision that the nodes do not load yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The revision's label.
    pub revision: Revision,
    /// If an operator holds the revision, the text that follows "is held".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// The clusters that the revision waits for.
    #[serde(default, rename = "for", skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<Awaited>,
}

/// A cluster that has not run the revision for long enough.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Since when the cluster is ready with the content of the revision, by its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<WallTime>,
    /// The obstacle, if waiting is not enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// How the running revision fares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Soak {
    /// Since when the cluster runs this content.
    pub since: WallTime,
    /// When `calm_seconds` was last zero. Without it, `since` counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_since: Option<WallTime>,
    /// For how long since `ready_since` the cluster was ready and had no incident.
    pub calm_seconds: u64,
    /// Why the cluster is not ready, or else the incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The report of a cluster to those that wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proven {
    /// The revision that the cluster runs.
    pub revision: Revision,
    /// The soak of the revision. `calm_seconds` is the longest of the awaited times that is over,
    /// so that the file rarely changes.
    #[serde(flatten)]
    pub soak: Soak,
}

/// `status` of a RolloutStatus.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Body {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rollout: Option<Rollout>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    runs: Option<Proven>,
}

fn read(text: &str) -> Option<Body> {
    let document: Document<Body> = rendezvip_types::yaml::read(text)?;
    (document.api_version == API_VERSION).then_some(document.status)
}

/// The `rollout` of a cluster, from its file.
pub(crate) fn parse(text: &str) -> Option<Rollout> {
    read(text)?.rollout
}

/// The report of a cluster to those that wait for it, from its file.
pub fn proven(text: &str) -> Option<Proven> {
    read(text)?.runs
}

/// The soak time in seconds for which the cluster with this file waits for `cluster`.
pub fn asks(text: &str, cluster: &ClusterName) -> Option<u64> {
    parse(text)
        .filter(|rollout| rollout.after.contains(cluster))
        .map(|rollout| rollout.soak_seconds)
}

/// The new file. `asked` has the soak times in seconds for which others wait for this cluster.
pub fn render(snapshot: &Snapshot, asked: &[u64], previous: &Files) -> Option<String> {
    with_report(snapshot, report_to_followers(snapshot, asked, previous))
}

/// Gives the new files the soak of the previous ones, for a node without a quorum.
pub(super) fn keep_soak(files: &mut Files, snapshot: &Snapshot, previous: &Files) {
    let runs = previous.get(FILE).and_then(|text| proven(text));
    match with_report(snapshot, runs) {
        Some(text) => files.insert(FILE.to_owned(), text),
        None => files.remove(FILE),
    };
}

fn with_report(snapshot: &Snapshot, runs: Option<Proven>) -> Option<String> {
    let cluster = snapshot.cluster.as_ref()?;
    let body = Body { rollout: snapshot.rollout.clone(), runs };
    if body == Body::default() {
        return None;
    }
    Some(document("RolloutStatus", cluster.as_str(), body))
}

/// The report for the clusters that wait for the soak times `asked`. `None` if no cluster waits.
fn report_to_followers(snapshot: &Snapshot, asked: &[u64], previous: &Files) -> Option<Proven> {
    let longest_asked = *asked.iter().max()?;
    let revision = snapshot.revision.clone()?;
    let soak = snapshot.soak.as_ref()?;
    let since = soak.since.whole_second();
    let mut calm_seconds =
        asked.iter().copied().filter(|asked| *asked <= soak.calm_seconds).max().unwrap_or_default();
    // A confirmed time stays confirmed, whatever happens later.
    if let Some(before) = previous.get(FILE).and_then(|text| proven(text))
        && before.soak.since == since
    {
        calm_seconds = calm_seconds.max(before.soak.calm_seconds);
    }
    let mut reported = Soak { since, ready_since: None, calm_seconds, problem: None };
    if calm_seconds < longest_asked {
        reported.ready_since = soak.ready_since.map(WallTime::whole_second);
        reported.problem.clone_from(&soak.problem);
    }
    Some(Proven { revision, soak: reported })
}

impl Rollout {
    /// A sentence for a hold, and one for a revision that waits.
    pub fn waits(&self, now: WallTime) -> Vec<String> {
        let mut sentences = Vec::from_iter(self.hold_sentence());
        if let Some((waiting, sentence)) = self.waiting.as_ref().zip(self.sentence(Some(now))) {
            sentences.push(format!("{} {sentence}", waiting.revision.short()));
        }
        sentences
    }

    /// Says that a hold is in force, unless [`Self::sentence`] says that of a waiting revision.
    pub(crate) fn hold_sentence(&self) -> Option<String> {
        let reason = self.hold.as_ref()?;
        if self.waiting.is_some() && self.undo.is_none() {
            return None;
        }
        let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        Some(format!("changes are held until `rendezvip rollout pass`{why}"))
    }

    /// The reason why the newest revision waits, as the rest of a sentence that begins with it or
    /// with the cluster: `waits for staging: 12 of 30 min without an incident`. Without `now` the
    /// text stays the same as time passes.
    pub fn sentence(&self, now: Option<WallTime>) -> Option<String> {
        let waiting = self.waiting.as_ref()?;
        if let Some(held) = &waiting.held {
            return Some(format!("is held {held}"));
        }
        let clusters: Vec<String> =
            waiting.clusters.iter().map(|awaited| self.awaited(awaited, now)).collect();
        Some(format!("waits for {}", clusters.join("; and for ")))
    }

    fn awaited(&self, awaited: &Awaited, now: Option<WallTime>) -> String {
        let Awaited { cluster, since, problem } = awaited;
        let soak = self.soak_seconds;
        if let Some(problem) = problem {
            return format!("{cluster}: {problem}");
        }
        let Some(since) = since else {
            return format!("{cluster}: {} without an incident", in_words(soak));
        };
        let Some(now) = now else {
            return format!("{cluster}: {} without an incident from {since} on", in_words(soak));
        };
        let elapsed = now.as_millis().saturating_sub(since.as_millis()) / 1_000;
        let (done, unit) = in_unit(elapsed.min(soak), soak);
        let (all, _) = in_unit(soak, soak);
        let is_late = elapsed > soak + CONFIRMATION.as_secs();
        let late = if is_late { "; it does not confirm that: are its nodes on?" } else { "" };
        format!("{cluster}: {done} of {all} {unit} without an incident{late}")
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{START, revision, snapshot};
    use super::*;

    fn cluster(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    fn at(seconds: u64) -> WallTime {
        WallTime::from_millis(START + seconds * 1_000)
    }

    fn waiting(since: Option<u64>, problem: Option<&str>) -> Rollout {
        let problem = problem.map(str::to_owned);
        let staging = Awaited { cluster: cluster("staging"), since: since.map(at), problem };
        let waiting = Waiting { revision: revision(2), held: None, clusters: vec![staging] };
        Rollout {
            after: vec![cluster("staging")],
            soak_seconds: 1_800,
            waiting: Some(waiting),
            undo: None,
            hold: None,
        }
    }

    #[test]
    fn sentence_tells_the_progress() {
        let after = |seconds| waiting(Some(0), None).sentence(Some(at(seconds))).unwrap();
        assert_eq!(after(750), "waits for staging: 12 of 30 min without an incident");
        assert_eq!(after(1_810), "waits for staging: 30 of 30 min without an incident");
        assert!(after(9_000).ends_with("are its nodes on?"));
        let lasting = waiting(Some(0), None).sentence(None).unwrap();
        assert_eq!(
            lasting,
            "waits for staging: 30 min without an incident from 2026-05-04T12:00:00Z on"
        );
        let problem = waiting(Some(0), Some("edge-a went down")).sentence(Some(at(5))).unwrap();
        assert_eq!(problem, "waits for staging: edge-a went down");
    }

    /// The file changes when an awaited time is over, not with each second.
    #[test]
    fn file_confirms_awaited_times_alone() {
        let mut files = Files::new();
        let mut written = Vec::new();
        let mut report = |calm_seconds, asked: &[u64]| {
            let soak = Soak { since: at(0), ready_since: None, calm_seconds, problem: None };
            let text = render(&Snapshot { soak: Some(soak), ..snapshot() }, asked, &files);
            written.push(text.as_deref().and_then(proven).map(|it| it.soak.calm_seconds));
            files = text.into_iter().map(|text| (FILE.to_owned(), text)).collect();
        };
        report(700, &[]);
        report(701, &[1_800, 600]);
        report(900, &[1_800, 600]);
        report(1_800, &[1_800, 600]);
        report(100, &[1_800]);
        assert_eq!(written, [None, Some(600), Some(600), Some(1_800), Some(1_800)]);
    }

    #[test]
    fn followers_find_each_other_by_their_files() {
        let text = render(
            &Snapshot { rollout: Some(waiting(None, None)), ..snapshot() },
            &[],
            &Files::new(),
        )
        .unwrap();
        assert_eq!(asks(&text, &cluster("staging")), Some(1_800));
        assert_eq!((asks(&text, &cluster("paris")), proven(&text)), (None, None));
        assert_eq!(parse(&text), Some(waiting(None, None)));
        assert_eq!((asks("", &cluster("staging")), parse("a: [")), (None, None));
    }
}
