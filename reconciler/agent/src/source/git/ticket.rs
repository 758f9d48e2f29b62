//! Reads and replaces the ticket of a pair, which is the newest commit of its own branch.
//!
//! In: a [`TicketJob`]. Out: the branch afterwards. Not here: which ticket to write (`lease`),
//! the push itself (`transport`).
//!
//! A ticket has no files. Its message has the content as a trailer, and a seal by the gossip key,
//! so that others who may push cannot free it.

use std::time::{Duration, SystemTime};

use git2::{Oid, Repository, Signature, Time};

use super::authors::Authors;
use super::commit;
use super::mirror::{hash, oid, problem};
use super::protocol::{Answer, TicketJob};
use super::transport::{self, Failed, Refused};
use rendezvip_lease::{Found, Request, Ticket};
use rendezvip_manifest::agent_file::Remote;
use rendezvip_source::problem::Problem;
use rendezvip_status::commit_text;
use rendezvip_types::name::ClusterName;

const TRAILER: &str = "Rendezvip-Ticket: ";

/// A claim that takes this much longer than the last trial is sent a second time.
const OVERDUE: Duration = Duration::from_millis(100);

/// The reference of the local repository with the newest ticket.
const NEWEST: &str = "refs/rendezvip/ticket";

/// The branch with the ticket of a cluster, beside its status branch.
pub(crate) fn branch(status: &str, cluster: &ClusterName) -> String {
    format!("{status}-ticket/{cluster}")
}

/// Carries out a request.
pub(crate) fn ask(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &TicketJob,
) -> Result<Answer, Failed> {
    let Request::Write(ticket, over) = &job.request else {
        let (_, found) = fetch(repository, remote, authors, job)?;
        return Ok(Answer::Ticket(found));
    };
    let over = over.map(oid).transpose()?;
    if over.is_some_and(|over| repository.find_commit(over).is_err()) {
        let (tip, found) = fetch(repository, remote, authors, job)?;
        if tip != over {
            return Ok(Answer::Ticket(found));
        }
    }
    let made = write(repository, authors, job, ticket, over)?;
    // A plain push would also succeed on a branch that was deleted or put back. A `+` would switch
    // the comparison off.
    let lease = format!(
        "--force-with-lease=refs/heads/{}:{}",
        job.branch,
        over.map(|it| it.to_string()).unwrap_or_default()
    );
    let pushed = match job.usual_push_time {
        Some(usual) if ticket.claimant().is_some() => transport::push_urgently(
            repository,
            remote,
            &job.branch,
            made,
            &[&lease],
            usual + OVERDUE,
        ),
        _ => transport::push(repository, remote, &job.branch, made, &[&lease]),
    };
    let refusal = match pushed {
        Ok(()) => {
            let _ = repository.reference(NEWEST, made, true, "ticket pushed");
            return Ok(Answer::Ticket(Found::Ticket(hash(made), ticket.clone())));
        }
        Err(Refused::Because(problem)) => return Err(problem.into()),
        Err(Refused::Locked(problem)) => problem,
        Err(Refused::Lost) => transport::not_updated(remote, &job.branch),
    };
    let (tip, found) = fetch(repository, remote, authors, job)?;
    if tip == over { Err(refusal.into()) } else { Ok(Answer::Ticket(found)) }
}

/// Fetches the ticket's branch. Returns the newest commit and its content.
fn fetch(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &TicketJob,
) -> Result<(Option<Oid>, Found), Failed> {
    let wanted = format!("refs/heads/{}", job.branch);
    match transport::fetch_newest(repository, remote, &wanted, NEWEST, 1)? {
        Some(tip) => Ok((Some(tip), found(repository, authors, tip)?)),
        None => Ok((None, Found::Missing)),
    }
}

fn found(repository: &Repository, authors: &Authors<'_>, tip: Oid) -> Result<Found, Problem> {
    if !authors.has_seal(tip)? {
        return Ok(Found::Foreign(hash(tip)));
    }
    let commit = repository.find_commit(tip).map_err(problem)?;
    let message = String::from_utf8_lossy(commit.message_bytes());
    let ticket =
        message.lines().find_map(|line| serde_json::from_str(line.strip_prefix(TRAILER)?).ok());
    Ok(ticket.map_or(Found::Foreign(hash(tip)), |ticket| Found::Ticket(hash(tip), ticket)))
}

fn write(
    repository: &Repository,
    authors: &Authors<'_>,
    job: &TicketJob,
    ticket: &Ticket,
    over: Option<Oid>,
) -> Result<Oid, Problem> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let time = Time::new(i64::try_from(now.as_secs()).unwrap_or(0), 0);
    let author = Signature::new(&job.author.name, &job.author.email, &time).map_err(problem)?;
    let content = serde_json::to_string(ticket).unwrap_or_default();
    let subject = commit_text::subject(&job.message_prefix, &ticket.to_string());
    let text = format!("{subject}\n\n{TRAILER}{content}\n");
    let tree = repository.treebuilder(None).and_then(|empty| empty.write()).map_err(problem)?;
    let content =
        commit::content(repository, &author, &text, tree, over.as_slice()).map_err(problem)?;
    commit::store(repository, &authors.seal(content)?, job.signing_key_file.as_deref())
}
