//! Decides which commits of the status branch come from nodes, and proves that for the node's own
//! commits.
//!
//! In: commits of the status branch, the keys in a [`Trust`]. Out: the newest commit that counts
//! for a cluster; a seal. Not here: checking one signature (`signature`), the files in a commit
//! (`commit`, `followers`, `recorded`).
//!
//! A commit counts if it has the signature of a trusted ssh key, or a seal: a trailer with an HMAC
//! by a gossip key. The seal lets the nodes of one cluster sign with different keys without listing
//! each other. A commit speaks only for the cluster in its trailer, because it merely copies the
//! reports of the others. Without a `Trust`, every commit counts.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;

use git2::{Commit, ErrorCode, Oid, Repository};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::mirror::{hash, problem};
use super::progress::{send, ticker};
use super::protocol::{Line, Trust};
use super::signature::{self, Keys};
use crate::disk::keyfile::KeyFile;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_status::message;
use rendezvip_types::name::ClusterName;
use rendezvip_wire::key::{Key, KeyId, KeyRing};

/// The last line of a sealed commit. The key's id and the HMAC of everything before the line
/// follow.
const SEAL: &str = "Rendezvip-Seal: ";

/// The result of a search for a commit that counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Latest {
    /// The newest one.
    At(Oid),
    /// The branch has none.
    Nowhere,
    /// The part of the branch that was fetched has none.
    NotFetched,
}

impl Latest {
    pub(crate) const fn commit(self) -> Option<Oid> {
        if let Self::At(commit) = self { Some(commit) } else { None }
    }
}

/// The writers that a node trusts.
pub(crate) struct Authors<'r> {
    repository: &'r Repository,
    trust: Option<&'r Trust>,
    ring: Option<KeyRing>,
    /// The folder for the files of `ssh-keygen`.
    folder: PathBuf,
    keys: OnceCell<Result<Keys, Problem>>,
    verdicts: RefCell<BTreeMap<Oid, bool>>,
}

impl<'r> Authors<'r> {
    /// Jobs that may run at the same time need different folders.
    pub(crate) fn new(
        repository: &'r Repository,
        trust: Option<&'r Trust>,
        folder: PathBuf,
    ) -> Self {
        let ring = trust.and_then(|trust| KeyFile::new(&trust.gossip_key_file).read().ok());
        Self {
            repository,
            trust,
            ring,
            folder,
            keys: OnceCell::new(),
            verdicts: RefCell::default(),
        }
    }

    /// The newest commit from `tip` on, by first parents, that a trusted node of `cluster` wrote,
    /// or of any cluster.
    pub(crate) fn latest(
        &self,
        tip: Oid,
        cluster: Option<&ClusterName>,
    ) -> Result<Latest, Problem> {
        if self.trust.is_none() {
            return Ok(Latest::At(tip));
        }
        let mut next = Some(tip);
        let mut tick = ticker();
        while let Some(id) = next {
            tick();
            let commit = match self.repository.find_commit(id) {
                Err(error) if error.code() == ErrorCode::NotFound => return Ok(Latest::NotFetched),
                commit => commit.map_err(problem)?,
            };
            // Earlier releases name no cluster, and had one cluster on a branch.
            let writer = message::cluster_of(&String::from_utf8_lossy(commit.message_bytes()));
            if cluster.zip(writer).is_none_or(|(cluster, writer)| *cluster == writer)
                && self.trusts(id)?
            {
                return Ok(Latest::At(id));
            }
            next = first_parent(&commit);
        }
        Ok(Latest::Nowhere)
    }

    /// Whether a commit counts.
    pub(crate) fn trusts(&self, commit: Oid) -> Result<bool, Problem> {
        let Some(trust) = self.trust else { return Ok(true) };
        if let Some(verdict) = self.verdicts.borrow().get(&commit) {
            return Ok(*verdict);
        }
        let verdict = self.judge(trust, &self.repository.find_commit(commit).map_err(problem)?)?;
        self.verdicts.borrow_mut().insert(commit, verdict);
        Ok(verdict)
    }

    /// Tells the daemon if the newest commit of the branch does not count.
    pub(crate) fn report_untrusted(&self, tip: Oid) -> Result<(), Problem> {
        if !self.trusts(tip)? {
            send(&Line::Untrusted(hash(tip)));
        }
        Ok(())
    }

    fn judge(&self, trust: &Trust, commit: &Commit<'_>) -> Result<bool, Problem> {
        // The branch also contains the commits of the source, which may have the signature of a
        // trusted person.
        if message::scribe_of(&String::from_utf8_lossy(commit.message_bytes())).is_none() {
            return Ok(false);
        }
        if self.has_seal(commit.id())? {
            return Ok(true);
        }
        let Ok((signature, content)) = self.repository.extract_signature(&commit.id(), None) else {
            return Ok(false);
        };
        let keys = self
            .keys
            .get_or_init(|| signature::status_keys(trust, &self.folder))
            .as_ref()
            .map_err(Clone::clone)?;
        let signature = String::from_utf8_lossy(&signature);
        Ok(keys.may_know(&signature)
            && keys.check(&signature, &content, commit.committer().when().seconds())?.is_ok())
    }

    /// Whether a node of this cluster wrote a commit.
    pub(crate) fn has_seal(&self, commit: Oid) -> Result<bool, Problem> {
        if let Ok((_, content)) = self.repository.extract_signature(&commit, None) {
            return Ok(self.is_sealed(&content));
        }
        let odb = self.repository.odb().map_err(problem)?;
        Ok(self.is_sealed(odb.read(commit).map_err(problem)?.data()))
    }

    fn is_sealed(&self, content: &[u8]) -> bool {
        let check = || {
            let (sealed, seal) = std::str::from_utf8(content).ok()?.rsplit_once(SEAL)?;
            let (id, code) = seal.strip_suffix('\n')?.split_once(':')?;
            let key = self.ring.as_ref()?.accepted(KeyId(u32::from_str_radix(id, 16).ok()?))?;
            mac(key, sealed).verify_slice(&hex::decode(code).ok()?).ok()
        };
        check().is_some()
    }

    /// A commit as git stores it, with a seal after its trailers.
    pub(crate) fn seal(&self, content: String) -> Result<String, Problem> {
        match (&self.ring, self.trust) {
            (Some(ring), _) => {
                let code = hex::encode(mac(ring.sending(), &content).finalize().into_bytes());
                Ok(format!("{content}{SEAL}{}:{code}\n", ring.sending().id()))
            }
            (None, Some(Trust { signing_key_file: None, gossip_key_file, .. })) => {
                let message = format!(
                    "cannot seal the status: {} has no usable gossip key",
                    gossip_key_file.display()
                );
                Err(Problem::new(Code::PushFailed, message))
            }
            (None, _) => Ok(content),
        }
    }
}

fn mac(key: &Key, content: &str) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(&key.derive("status commit"))
        .expect("HMAC takes keys of any length");
    mac.chain_update(content)
}

/// The parent as the commit itself names it. libgit2 hides those of a shallow commit, even if an
/// earlier fetch brought them.
fn first_parent(commit: &Commit<'_>) -> Option<Oid> {
    let header = String::from_utf8_lossy(commit.raw_header_bytes());
    Oid::from_str(header.lines().nth(1)?.strip_prefix("parent ")?).ok()
}
