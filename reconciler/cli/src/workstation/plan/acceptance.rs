//! Risks that the author of a change accepts, by a trailer in a commit message:
//! `Accept-Risk: KIND [POOL|VIP]...`.
//!
//! Only the commits of the change count, so a trailer has no effect on later pull requests.

use std::path::Path;

use git2::Repository;

use super::risks::{NAMED, Risk, Verdict};
use crate::shared::revision;
use rendezvip_types::vip::Vip;

/// The key of the trailer.
pub(crate) const TRAILER: &str = "Accept-Risk";

/// One trailer.
struct Acceptance {
    kind: String,
    /// Pools and VIPs. Without any, the trailer accepts all risks of its kind.
    subjects: Vec<String>,
}

/// Marks the risks that the commits after `base` up to `head` accept. Without a readable history,
/// none is accepted.
pub(super) fn apply(risks: &mut [Risk], dir: &Path, base: &str, head: &str) {
    if !risks.iter().any(Risk::blocks) {
        return;
    }
    let Ok(repository) = revision::repository(dir) else { return };
    let trailers = read(&repository, base, head).unwrap_or_default();
    for risk in risks {
        if risk.blocks() && is_accepted(risk, &trailers) {
            risk.verdict = Verdict::Accepted;
        }
    }
}

/// The trailer that accepts this risk, and as little else as fits into a line.
pub(crate) fn trailer_for(risk: &Risk) -> String {
    let mut trailer = format!("{TRAILER}: {}", risk.kind.name());
    match &risk.pool {
        Some(pool) if risk.vips.len() > NAMED => trailer += &format!(" {pool}"),
        Some(_) => trailer.extend(risk.vips.iter().map(|vip| format!(" {vip}"))),
        None => {}
    }
    trailer
}

fn read(repository: &Repository, base: &str, head: &str) -> Result<Vec<Acceptance>, git2::Error> {
    let mut commits = repository.revwalk()?;
    commits.push(repository.revparse_single(head)?.peel_to_commit()?.id())?;
    commits.hide(repository.revparse_single(base)?.peel_to_commit()?.id())?;
    let mut trailers = Vec::new();
    for id in commits {
        let commit = repository.find_commit(id?)?;
        // A squashed commit has its trailers in the middle of the message.
        trailers.extend(String::from_utf8_lossy(commit.message_bytes()).lines().filter_map(parse));
    }
    Ok(trailers)
}

fn parse(line: &str) -> Option<Acceptance> {
    let (key, value) = line.split_once(':')?;
    if !key.eq_ignore_ascii_case(TRAILER) {
        return None;
    }
    let mut words =
        value.split([' ', '\t', ',']).filter(|word| !word.is_empty()).map(str::to_lowercase);
    Some(Acceptance { kind: words.next()?, subjects: words.collect() })
}

fn is_accepted(risk: &Risk, trailers: &[Acceptance]) -> bool {
    let mut vips = std::collections::BTreeSet::new();
    for trailer in trailers.iter().filter(|trailer| trailer.kind == risk.kind.name()) {
        let names_pool =
            risk.pool.as_ref().is_some_and(|pool| trailer.subjects.contains(&pool.to_string()));
        if trailer.subjects.is_empty() || names_pool {
            return true;
        }
        vips.extend(trailer.subjects.iter().filter_map(|subject| subject.parse::<Vip>().ok()));
    }
    risk.pool.is_some() && risk.vips.iter().all(|vip| vips.contains(vip))
}
