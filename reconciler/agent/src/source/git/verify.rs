//! Checks that commits have the required signatures.
//!
//! In: the mirror, a commit, the running commit, the files with allowed keys. Out: nothing, or the
//! first commit without a valid signature. Not here: checking a signature (`signature`).
//!
//! A forge may add unsigned commits: GitHub does so for "Rebase and merge". They can never be
//! signed, but a signer can vouch for them with an empty signed commit on top. Its message names
//! its parent after [`VOUCHES`], and covers that parent and all commits before it. It must be empty
//! and have a single parent, because forges copy text of other people into the messages of merges.

use git2::{ErrorCode, Oid, Repository, Sort};

use super::home;
use super::mirror::{oid, problem};
use super::progress::ticker;
use super::signature::Keys;
use rendezvip_manifest::agent_file::{Verify, VerifyMode};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::revision::CommitHash;

/// Maximum number of commits that `strict` examines at once.
const MOST: usize = 10_000;

/// The start of the line with which a signer vouches for a commit and its history.
pub(crate) const VOUCHES: &str = "Rendezvip-Vouches-For: ";

/// Checks that `head` is signed, and with `strict` also every commit since `activated`.
pub(crate) fn check(
    repository: &Repository,
    head: Oid,
    activated: Option<CommitHash>,
    rule: &Verify,
) -> Result<(), Problem> {
    let keys = Keys::read(rule, &home::folder())?;
    // Each signature takes a program some milliseconds, and there may be thousands.
    let mut commits = vec![head];
    let mut tick = ticker();
    if let (VerifyMode::Strict, Some(activated)) = (rule.mode, activated) {
        // After a rewrite the running commit may be gone. Then every commit is new.
        let activated = oid(activated).ok().filter(|id| repository.find_commit(*id).is_ok());
        let mut covered: Vec<Oid> = activated.into_iter().collect();
        commits = since(repository, head, &covered)?;
        let before = covered.len();
        for commit in &commits {
            tick();
            if let Some(parent) = vouches(repository, *commit)?
                && judge(repository, &keys, *commit)?.is_ok()
            {
                covered.push(parent);
            }
        }
        if covered.len() > before {
            commits = since(repository, head, &covered)?;
        }
        if commits.len() > MOST {
            let message = format!(
                "more than {MOST} commits since the one that runs would have to be verified; {}",
                way_out(head)
            );
            return Err(Problem::new(Code::NotVerified, message));
        }
    }
    // Report the oldest commit first, because that one needs attention.
    for commit in commits.into_iter().rev() {
        tick();
        if let Err(why) = judge(repository, &keys, commit)? {
            let help = if rule.mode == VerifyMode::Strict {
                format!("; {}", way_out(head))
            } else {
                String::new()
            };
            let why = printable(&why);
            let message =
                format!("commit {} is not trusted: {why}{help}", &commit.to_string()[..12]);
            return Err(Problem::new(Code::NotVerified, message));
        }
    }
    Ok(())
}

fn way_out(head: Oid) -> String {
    format!(
        "if the branch is right, a signer can vouch for it: `git commit -S --allow-empty -m 'Vouch for the history' -m \
         '{VOUCHES}{head}'`"
    )
}

/// The commits in the history of `head` and of none of `covered`, newest first. Returns at most one
/// more than allowed.
fn since(repository: &Repository, head: Oid, covered: &[Oid]) -> Result<Vec<Oid>, Problem> {
    let mut walk = repository.revwalk().map_err(problem)?;
    walk.set_sorting(Sort::TOPOLOGICAL).map_err(problem)?;
    walk.push(head).map_err(problem)?;
    for commit in covered {
        walk.hide(*commit).map_err(problem)?;
    }
    walk.take(MOST + 1).map(|commit| commit.map_err(problem)).collect()
}

/// The parent that this commit vouches for, if it does nothing else.
fn vouches(repository: &Repository, commit: Oid) -> Result<Option<Oid>, Problem> {
    let commit = repository.find_commit(commit).map_err(problem)?;
    if commit.parent_count() != 1 {
        return Ok(None);
    }
    let parent = commit.parent(0).map_err(problem)?;
    let message = String::from_utf8_lossy(commit.message_bytes()).into_owned();
    let names_it = message.lines().any(|line| {
        line.strip_prefix(VOUCHES).is_some_and(|named| named.trim() == parent.id().to_string())
    });
    Ok((names_it && parent.tree_id() == commit.tree_id()).then(|| parent.id()))
}

/// Checks that an allowed key signed this commit. The error contains the reason.
fn judge(repository: &Repository, keys: &Keys, commit: Oid) -> Result<Result<(), String>, Problem> {
    let (signature, content) = match repository.extract_signature(&commit, None) {
        Ok(found) => found,
        Err(error) if error.code() == ErrorCode::NotFound => {
            return Ok(Err("it is not signed".to_owned()));
        }
        Err(error) => return Ok(Err(error.message().to_owned())),
    };
    let Ok(signature) = std::str::from_utf8(&signature) else {
        return Ok(Err("its signature is no text".to_owned()));
    };
    let time = repository.find_commit(commit).map_err(problem)?.committer().when().seconds();
    keys.check(signature, &content, time)
}
