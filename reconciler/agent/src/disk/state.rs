//! The state directory: the data that survives a restart.
//!
//! In: the last good state, the voters, the incarnation. Out: the same after a restart, or an error
//! with a code. Not here: the rules for voters (`lease`), the clone of the repository (`git`).
//!
//! ```text
//!  stateDir/lock           locked by the daemon that uses the directory
//!           origin         the IDs of the keys, and the repository, of the cluster that the state belongs to
//!           desired        the last good state: the revision that a view activated last
//!           served         the revisions that the node served last, with or without a quorum
//!           previous       the state that ran before `desired`, only in format 5; `served` replaces it
//!           files          the paths in a source directory that have held manifests
//!           phase          the highest incarnation, the newest voters with their configuration number, the max lease, a lent vote
//!           roster         with `nodesFrom`: the latest roster, and the nodes of the last view
//!           settings       kernel settings as they were before this program changed them
//!           strains        recent stalls and losses, which determine the lease
//!           forwarding     the peers that forwarded packets have reached, or do not reach
//!           damped         for each pool, the time until which this node does not take VIPs back
//!           owners         the last owner of each VIP whose pool sticks to it
//!           lifelines      addresses that the node needs to reach git, and that are no VIPs
//!           history        the records of all nodes; a node without this file gets them from its peers. Its time is when the node was last alive
//!           mirror.git/    belongs to `git`
//!           voters.git/    belongs to `git`
//!           server         belongs to `git`
//!           home/          belongs to `git`
//! ```
//!
//! These names and formats are an interface: a newer build reads the files of an older one. Each
//! file starts with the SHA-256 digest of the rest. It is written under another name, flushed and
//! renamed, and then the directory is flushed, so that a power failure leaves either the old file
//! or the new one.
//!
//! The daemon's user owns the directory, and root opens it for commands such as `purge`. So no
//! link in it is followed, and root changes no file's content in another user's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::disk::draft::Draft;
use crate::system::clock;
use rendezvip_lease::OnDisk;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::protocol::Strain;
use rendezvip_membership::roster::Roster;
use rendezvip_placement::Owners;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::served::Served;
use rendezvip_source::undo::Previous;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;
use rendezvip_wire::forwarding::findings::Findings;

/// The version of the format of `desired`.
const FORMAT: u32 = 1;

/// The last good state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastGood {
    format: u32,
    /// The revision that ran.
    pub revision: Revision,
    /// The revision's declared state.
    pub desired: Desired,
}

/// The content of `origin`.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The IDs of the gossip keys.
    pub keys: BTreeSet<u32>,
    /// The same IDs in words, which also tell the key that seals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_ring: Option<String>,
    /// The digest of the source's URL, branch and path. `None` for a directory.
    pub repository: Option<Digest>,
}

/// The content of `served`.
#[derive(Serialize, Deserialize)]
struct ServedFile {
    /// The revision in `desired`. A crash between the two writes outdates this file.
    activated: Option<Revision>,
    served: Served,
}

/// The content of `roster`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SavedRoster {
    /// The latest roster that this node has seen.
    pub roster: Option<Arc<Roster>>,
    /// The nodes of the last view with seats.
    pub in_force: BTreeMap<NodeName, Node>,
    /// The IDs of the gossip keys that this node had with the roster. Old files have none.
    #[serde(default)]
    pub keys: Vec<u32>,
    /// Whether gossip uses IPv6, because the Nodes have no other addresses.
    #[serde(default)]
    pub uses_ipv6: bool,
    /// Whether the whole directory belongs to another cluster. The next start empties it.
    #[serde(default)]
    pub is_foreign: bool,
}

/// A locked state directory.
#[derive(Debug)]
pub struct State {
    path: PathBuf,
    /// The kernel releases the lock when the process ends, also after a crash.
    _lock: Flock<File>,
}

/// Reads the last good state without a lock, for `rendezvip doctor`. `None` if there is none or
/// this user cannot read it.
pub fn peek(path: &Path) -> Option<LastGood> {
    peek_file(&path.join("desired")).filter(|good: &LastGood| good.format == FORMAT)
}

/// Reads the copy of the roster without locking the state directory.
pub(crate) fn peek_roster(path: &Path) -> Option<SavedRoster> {
    peek_file(&path.join("roster"))
}

/// The ID of the process that locked the state directory last. It may have exited since.
pub(crate) fn peek_process(path: &Path) -> Option<u32> {
    let bytes = read_regular_file(&path.join("lock")).ok()?;
    str::from_utf8(&bytes).ok()?.trim().parse().ok()
}

/// Whether this process runs as root, and the state directory belongs to another user.
pub(crate) fn is_root_a_guest(path: &Path) -> bool {
    nix::unistd::geteuid().is_root() && fs::metadata(path).is_ok_and(|found| found.uid() != 0)
}

/// Refuses a symbolic link, which could name any file, and a named pipe, which would block.
fn open_regular_file(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let irregular = || io::Error::other("it is not a regular file");
    match options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path) {
        Ok(file) if file.metadata()?.is_file() => Ok(file),
        Ok(_) => Err(irregular()),
        Err(error) if error.raw_os_error() == Some(libc::ELOOP) => Err(irregular()),
        Err(error) => Err(error),
    }
}

fn read_regular_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open_regular_file(path, OpenOptions::new().read(true))?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn peek_file<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    let bytes = read_regular_file(path).ok()?;
    let (digest, content) = bytes.split_at_checked(32)?;
    if Digest::of(content).0 != digest {
        return None;
    }
    serde_json::from_slice(content).ok()
}

impl State {
    /// Locks a state directory, and creates it if it does not exist.
    pub fn open(path: &Path) -> Result<Self, Problem> {
        let failed = |error: io::Error| unusable(path, "opened", &error);
        fs::DirBuilder::new().recursive(true).mode(0o750).create(path).map_err(failed)?;
        let lock_path = path.join("lock");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o640);
        let lock = open_regular_file(&lock_path, &mut options)
            .map_err(|error| unusable(&lock_path, "opened", &error))?;
        match Flock::lock(lock, FlockArg::LockExclusiveNonblock) {
            Ok(mut held) => {
                // In another user's directory, `lock` may be a hard link to a file of root.
                if !is_root_a_guest(path) {
                    // The process ID is only for messages and for `doctor`.
                    let _ = held.set_len(0);
                    let _ = write!(held, "{}", std::process::id());
                }
                Ok(Self { path: path.to_owned(), _lock: held })
            }
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
                let process = match peek_process(path) {
                    Some(id) => format!(" (process {id})"),
                    None => String::new(),
                };
                let message = format!("another rendezvip{process} uses {}", path.display());
                Err(Problem::new(Code::StateLocked, message))
            }
            Err((_, errno)) => Err(unusable(path, "locked", &errno.into())),
        }
    }

    /// The path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The cluster that the state belongs to. `None` if the file is missing or damaged.
    pub(crate) fn origin(&self) -> Option<Origin> {
        serde_json::from_slice(&self.read("origin").ok()??).ok()
    }

    /// Saves the cluster that the state belongs to.
    pub(crate) fn save_origin(&self, origin: &Origin) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(origin)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("origin", &bytes)
    }

    /// The last good state, if one was saved.
    pub fn last_good(&self) -> Result<Option<LastGood>, Problem> {
        let Some(bytes) = self.read("desired")? else { return Ok(None) };
        match serde_json::from_slice::<LastGood>(&bytes) {
            Ok(good) if good.format == FORMAT => Ok(Some(good)),
            // Written by another version. The node loads the revision from its source instead.
            _ => Ok(None),
        }
    }

    /// Saves the state that runs.
    pub fn save_last_good(&self, revision: &Revision, desired: &Desired) -> Result<(), Problem> {
        let good =
            LastGood { format: FORMAT, revision: revision.clone(), desired: desired.clone() };
        let bytes = serde_json::to_vec(&good)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("desired", &bytes)
    }

    /// The served revisions. `None` if the file is missing or damaged, or belongs to another last
    /// good revision than `activated`.
    pub(crate) fn served(&self, activated: Option<Revision>) -> Option<Served> {
        let file: ServedFile = serde_json::from_slice(&self.read("served").ok()??).ok()?;
        (file.activated == activated).then_some(file.served)
    }

    /// Saves the served revisions.
    pub(crate) fn save_served(
        &self,
        activated: Option<Revision>,
        served: Served,
    ) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(&ServedFile { activated, served })
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("served", &bytes)
    }

    /// The state that ran before the last good one. `None` if the file is missing or damaged.
    pub(crate) fn previous(&self) -> Option<Previous> {
        serde_json::from_slice(&self.read("previous").ok()??).ok()
    }

    /// The files of the source directory that have held manifests. None if this file is missing or
    /// damaged.
    pub(crate) fn manifest_paths<T: Default + serde::de::DeserializeOwned>(&self) -> T {
        self.json_or_default("files")
    }

    /// Saves the paths of the files that have held manifests.
    pub(crate) fn save_manifest_paths(&self, paths: &impl Serialize) -> Result<(), Problem> {
        self.write_json("files", paths)
    }

    /// The copy of the roster. Empty if the file is missing or damaged: Kubernetes has it too.
    pub(crate) fn roster(&self) -> SavedRoster {
        let bytes = self.read("roster").ok().flatten().unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Saves the copy of the roster.
    pub(crate) fn save_roster(&self, roster: &SavedRoster) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(roster)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("roster", &bytes)
    }

    /// The incarnation, the voters and the max lease; zeros if nothing was saved yet. A damaged
    /// file is an error: a node that forgot its voters must join as a new one, and only an operator
    /// can decide that.
    pub fn membership(&self) -> Result<OnDisk, Problem> {
        let Some(bytes) = self.read("phase")? else { return Ok(OnDisk::default()) };
        match postcard::take_from_bytes(&bytes) {
            Ok((on_disk, [])) => Ok(on_disk),
            _ => {
                let path = self.path.join("phase");
                let message = format!(
                    "{} was written by an incompatible version of rendezvip",
                    path.display()
                );
                Err(Problem::new(Code::StateDamaged, message))
            }
        }
    }

    /// Saves the incarnation, the voters and the max lease. They survive a power failure once this
    /// returns.
    pub fn save_membership(&self, on_disk: &OnDisk) -> Result<(), Problem> {
        let bytes = postcard::to_vec(on_disk).expect("names and numbers serialize");
        self.write("phase", &bytes)
    }

    /// The kernel settings that this program changed: for each path the old and the new value.
    /// Empty if the file is damaged.
    pub(crate) fn settings(&self) -> BTreeMap<String, (String, String)> {
        let bytes = self.read("settings").ok().flatten().unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Adds changed settings. Saved ones stay as they are: after a crash, the current value is not
    /// the original one.
    pub fn save_settings(
        &self,
        changed: BTreeMap<String, (String, String)>,
    ) -> Result<(), Problem> {
        let mut settings = changed;
        settings.extend(self.settings());
        let bytes = serde_json::to_vec(&settings)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("settings", &bytes)
    }

    /// Deletes the files that tie this node to its cluster.
    pub(crate) fn forget_cluster(&self) -> Result<(), Problem> {
        self.change_cluster_files("deleted", |path| fs::remove_file(path))
    }

    /// Forgets the cluster, but keeps its files with the extension `.former`. An operator can
    /// restore them if the daemon has mistaken its own cluster for another.
    pub(crate) fn set_cluster_aside(&self) -> Result<(), Problem> {
        self.change_cluster_files("renamed", |path| fs::rename(path, path.with_extension("former")))
    }

    fn change_cluster_files(
        &self,
        verb: &str,
        change: fn(&Path) -> io::Result<()>,
    ) -> Result<(), Problem> {
        // The history has the operators' holds.
        let names = [
            "desired", "served", "previous", "owners", "damped", "history", "ticket", "phase",
            "roster", "files",
        ];
        for name in names {
            let path = self.path.join(name);
            if let Err(error) = change(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(unusable(&path, verb, &error));
            }
        }
        Ok(())
    }

    /// Deletes the saved settings, once they are restored.
    pub(crate) fn delete_settings(&self) {
        let _ = fs::remove_file(self.path.join("settings"));
    }

    /// For each pool, the time until which this node does not take VIPs back, in milliseconds of
    /// the wall clock. Empty if the file is damaged, because that only allows an earlier failback.
    pub fn damped(&self) -> Result<BTreeMap<PoolName, u64>, Problem> {
        match self.read("damped") {
            Ok(bytes) => {
                Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
            }
            Err(problem) if problem.code == Code::StateDamaged => Ok(BTreeMap::new()),
            Err(problem) => Err(problem),
        }
    }

    /// Saves these times.
    pub(crate) fn save_damped(&self, damped: &BTreeMap<PoolName, u64>) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(damped)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("damped", &bytes)
    }

    /// The recent stalls and losses. Empty if the file is missing or damaged, because the node
    /// finds them again.
    pub(crate) fn strains(&self) -> Vec<Strain> {
        let bytes = self.read("strains").ok().flatten().unwrap_or_default();
        let saved: Vec<Strain> = serde_json::from_slice(&bytes).unwrap_or_default();
        let now = clock::now();
        let wall = Instant::from_micros(clock::wall().as_millis().saturating_mul(1_000));
        saved.into_iter().map(|strain| strain.with_clock(|at| now + at.since(wall))).collect()
    }

    /// Saves the strains with times of the wall clock, which survive a boot.
    pub(crate) fn save_strains(&self, strains: &[Strain]) -> Result<(), Problem> {
        let wall = |at: Instant| Instant::from_micros(clock::realtime_ns(at) / 1_000);
        let saved: Vec<Strain> = strains.iter().map(|strain| strain.with_clock(wall)).collect();
        let bytes = serde_json::to_vec(&saved)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("strains", &bytes)
    }

    /// The findings about this node's forwarding. Empty if the file is missing or damaged.
    pub(crate) fn forwarding(&self) -> Findings {
        let bytes = self.read("forwarding").ok().flatten().unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Saves the findings about this node's forwarding.
    pub(crate) fn save_forwarding(&self, findings: &Findings) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(findings)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write("forwarding", &bytes)
    }

    /// The highest serial number of a ticket that this node has heard of. `None` if the file is
    /// missing or damaged.
    pub(crate) fn ticket_seen(&self) -> Option<u64> {
        serde_json::from_slice(&self.read("ticket").ok()??).ok()
    }

    /// Saves that number.
    pub(crate) fn save_ticket_seen(&self, serial: u64) -> Result<(), Problem> {
        self.write("ticket", serial.to_string().as_bytes())
    }

    /// The last owners of VIPs. Empty if the file is damaged, because the first view with owners
    /// replaces it.
    pub(crate) fn owners(&self) -> Result<Owners, Problem> {
        match self.read("owners") {
            Ok(bytes) => {
                Ok(bytes.and_then(|bytes| postcard::from_bytes(&bytes).ok()).unwrap_or_default())
            }
            Err(problem) if problem.code == Code::StateDamaged => Ok(Owners::default()),
            Err(problem) => Err(problem),
        }
    }

    /// Saves these owners.
    pub(crate) fn save_owners(&self, owners: &Owners) -> Result<(), Problem> {
        let bytes = postcard::to_vec(owners)
            .map_err(|error| unusable(&self.path, "written", &io::Error::other(error)))?;
        self.write("owners", &bytes)
    }

    /// The addresses that the node needs to reach git. None if the file is missing or damaged: the
    /// next commit finds them again.
    pub(crate) fn lifelines<T: Default + serde::de::DeserializeOwned>(&self) -> T {
        self.json_or_default("lifelines")
    }

    /// Saves these addresses.
    pub(crate) fn save_lifelines(&self, lifelines: &impl Serialize) -> Result<(), Problem> {
        self.write_json("lifelines", lifelines)
    }

    fn json_or_default<T: Default + serde::de::DeserializeOwned>(&self, name: &str) -> T {
        serde_json::from_slice(&self.read(name).ok().flatten().unwrap_or_default())
            .unwrap_or_default()
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(value)
            .map_err(|error| unusable(&self.path, "written", &error.into()))?;
        self.write(name, &bytes)
    }

    /// The history of the cluster, or nothing if the file is missing or damaged: peers have it too.
    pub fn history(&self) -> Vec<u8> {
        self.read("history").ok().flatten().unwrap_or_default()
    }

    /// Saves the history.
    pub fn save_history(&self, bytes: &[u8]) -> Result<(), Problem> {
        self.write("history", bytes)
    }

    /// Notes that this node is alive: the time of the file `history` says when it last was.
    #[expect(clippy::disallowed_methods, reason = "files have the time of the wall clock")]
    pub(crate) fn note_alive(&self) -> Result<(), Problem> {
        let path = self.path.join("history");
        match OpenOptions::new()
            .write(true)
            .open(&path)
            .and_then(|file| file.set_modified(SystemTime::now()))
        {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(unusable(&path, "written", &error))
            }
            _ => Ok(()),
        }
    }

    /// When this node was last alive, if it had a history.
    pub(crate) fn last_alive(&self) -> Option<SystemTime> {
        fs::metadata(self.path.join("history")).and_then(|file| file.modified()).ok()
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Problem> {
        let path = self.path.join(name);
        let bytes = match read_regular_file(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unusable(&path, "read", &error)),
        };
        match bytes.split_at_checked(32) {
            Some((digest, content)) if Digest::of(content).0 == digest => {
                Ok(Some(content.to_vec()))
            }
            _ => {
                let message = format!(
                    "{} is damaged: its checksum does not match its content",
                    path.display()
                );
                Err(Problem::new(Code::StateDamaged, message))
            }
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), Problem> {
        let path = self.path.join(name);
        Draft::new(&path, 0o640, &[&Digest::of(content).0, content].concat())
            .and_then(Draft::commit_durably)
            .map_err(|error| unusable(&path, "written", &error))
    }
}

fn unusable(path: &Path, what: &str, error: &io::Error) -> Problem {
    Problem::new(Code::StateUnusable, format!("{} cannot be {what}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use rendezvip_lease::Configuration;
    use rendezvip_manifest::SourceFile;

    fn on_disk(number: u64) -> OnDisk {
        let names = ["a", "b"].map(|name| rendezvip_types::name::NodeName::new(name).unwrap());
        let configuration = Configuration { number, ..Configuration::first(names.into()) };
        OnDisk {
            epoch: 1_777_896_000_000,
            configuration: Some(configuration),
            longest: Duration::from_millis(165),
            loan: None,
        }
    }

    fn desired() -> Desired {
        let text = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n---\napiVersion: rendezvip/v1\n\
                    kind: Node\nmetadata: {name: a}\nspec: {address: 10.0.0.1}\n---\napiVersion: rendezvip/v1\n\
                    kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.0.0.2, 'fd00::1']}\n";
        let file = SourceFile { path: "a.yaml".to_owned(), text: text.into() };
        rendezvip_manifest::load(&[file]).desired.expect("valid")
    }

    #[test]
    fn saved_state_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let revision = Revision::Directory(Digest::of(b"x"));
        let damped = BTreeMap::from([(PoolName::new("web").unwrap(), 1_777_896_000_000)]);
        let owners = Owners::new([("fd99::1".parse().unwrap(), "edge-a".parse().unwrap())].into());
        {
            let state = State::open(&path).unwrap();
            assert_eq!(state.last_good(), Ok(None));
            assert_eq!(state.membership(), Ok(OnDisk::default()));
            state.save_membership(&on_disk(0)).unwrap();
            state.save_membership(&on_disk(2)).unwrap();
            state.save_damped(&damped).unwrap();
            assert_eq!(state.owners(), Ok(Owners::default()));
            state.save_owners(&owners).unwrap();
            state.save_last_good(&revision, &desired()).unwrap();
        }
        let state = State::open(&path).unwrap();
        assert_eq!(state.membership(), Ok(on_disk(2)));
        assert_eq!(state.damped(), Ok(damped));
        assert_eq!(state.owners(), Ok(owners));
        fs::write(path.join("owners"), "damaged").unwrap();
        assert_eq!(state.owners(), Ok(Owners::default()));
        let good = state.last_good().unwrap().unwrap();
        assert_eq!((good.revision, good.desired), (revision, desired()));
    }

    /// The node has run another revision since.
    #[test]
    fn outdated_served_revisions_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        let [old, new] = [b"1", b"2"].map(|it| Some(Revision::Directory(Digest::of(it))));
        state.save_served(old.clone(), Served::default()).unwrap();
        assert!(state.served(old).is_some() && state.served(new).is_none());
    }

    #[test]
    fn strains_keep_their_remaining_time() {
        let dir = tempfile::tempdir().unwrap();
        let (state, hour) = (State::open(dir.path()).unwrap(), Duration::from_secs(3_600));
        let saved = Strain {
            count: 3,
            span: hour,
            ends: clock::now() + hour,
            held_until: clock::now() + hour * 4,
        };
        state.save_strains(&[saved]).unwrap();
        let [read] = state.strains()[..] else { panic!("{:?}", state.strains()) };
        let error =
            read.held_until.since(saved.held_until).max(saved.held_until.since(read.held_until));
        assert!(
            (read.count, read.span) == (3, hour) && error < hour / 60,
            "{read:?} instead of {saved:?}"
        );
        fs::write(dir.path().join("strains"), "damaged").unwrap();
        assert_eq!(state.strains(), []);
    }

    #[test]
    fn first_original_setting_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        let change = |path: &str, old: &str| {
            BTreeMap::from([(path.to_owned(), (old.to_owned(), "2".to_owned()))])
        };
        state.save_settings(change("eth0", "0")).unwrap();
        // After a crash the program finds its own value, not the original one.
        state.save_settings(change("eth0", "1")).unwrap();
        state.save_settings(change("eth1", "1")).unwrap();
        let saved: Vec<(String, String)> =
            state.settings().into_iter().map(|(path, (old, _))| (path, old)).collect();
        assert_eq!(
            saved,
            [("eth0".to_owned(), "0".to_owned()), ("eth1".to_owned(), "1".to_owned())]
        );
        state.delete_settings();
        assert!(state.settings().is_empty());
    }

    #[test]
    fn second_daemon_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let first = State::open(dir.path()).unwrap();
        let problem = State::open(dir.path()).unwrap_err();
        assert_eq!(problem.code, Code::StateLocked);
        assert!(problem.message.contains(&format!("process {}", std::process::id())), "{problem}");
        drop(first);
        State::open(dir.path()).unwrap();
    }

    #[test]
    fn damaged_voters_are_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        state.save_membership(&on_disk(0)).unwrap();
        let mut bytes = fs::read(dir.path().join("phase")).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(dir.path().join("phase"), bytes).unwrap();
        assert_eq!(state.membership().unwrap_err().code, Code::StateDamaged);
        fs::write(dir.path().join("phase"), "short").unwrap();
        assert_eq!(state.membership().unwrap_err().code, Code::StateDamaged);
        state.write("phase", b"of another version").unwrap();
        assert_eq!(state.membership().unwrap_err().code, Code::StateDamaged);
    }

    #[test]
    fn interrupted_write_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        state.save_membership(&on_disk(0)).unwrap();
        fs::write(dir.path().join("phase.unfinished"), "half").unwrap();
        assert_eq!(state.membership(), Ok(on_disk(0)));
        state.save_membership(&on_disk(2)).unwrap();
        assert_eq!(state.membership(), Ok(on_disk(2)));
    }
}
