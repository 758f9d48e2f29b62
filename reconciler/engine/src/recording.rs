//! A recording contains every event of one engine since its construction and the resulting
//! decisions, so that both can be replayed.
//!
//! ```text
//!  rendezvip recording 4⏎            the format, as text
//!  frame: EngineConfig
//!  frame: Entry::Step                any number of them
//!  frame: Entry::End                 missing where the daemon was killed, or the file was cut
//!
//!  frame = length (u32, little endian) | check (8 bytes) | that many bytes of postcard
//!  check = first half of SHA-256(check of the frame before | bytes), so that none is changed, left out or moved
//! ```
//!
//! An engine reads no clock and draws no random numbers, so its decisions follow from these events
//! alone. The file contains a description and a checksum of each decision, not the decision itself.
//! It contains no key: datagrams are decrypted before they reach the engine, and encrypted after
//! they leave it.
//!
//! Format 1 differs in [`Event::Loaded`], see [`entry_of_format_1`]. Formats 1 and 2 describe the
//! host by edits, whose order and number depended on the build, so a replay compares only the other
//! decisions. Format 4 adds [`Event::Owners`], format 5 [`Event::DefinedChecks`],
//! [`Event::Strains`], [`Event::Load`], [`Event::Routers`] and [`Event::Ticket`]. Format 6 adds
//! [`Event::PortChanged`], [`Event::Offers`], [`Event::FailedRun`], [`Event::Forwarding`],
//! [`Event::HeartbeatWanted`], [`Event::Gossip`], [`Event::Seeds`] and [`Event::OwnAddress`].
//! Format 7 adds [`Event::Keepalived`] and [`Event::LastChange`], format 8
//! [`Event::BackupScripts`] and [`Event::BackupEnded`], and format 9 [`Event::Restarted`],
//! [`Event::FollowedPools`] and [`Event::Backlog`].

use std::io::{self, Read, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::action::{Action, LogEntry};
use super::event::{Event, Heard};
use super::host::HostState;
use super::{Engine, Step};
use crate::first_generation::FirstGeneration;
use rendezvip_lease::{OnDisk, Recorded, Startup};
use rendezvip_membership::timing::Timing;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::time::{Instant, micros};
use rendezvip_types::vip::Vip;

/// The first line, up to the number of the format.
const TITLE: &str = "rendezvip recording ";
/// The version of the format. Increase it if the encoding of an event, a configuration or an entry
/// changes, and keep reading the earlier ones.
pub const FORMAT: u32 = 9;
/// Maximum length of the first line.
const MAX_TITLE: usize = 64;
/// Maximum length of a frame. A desired state with 65,536 VIPs takes less than 2 MiB.
const MAX_FRAME: u32 = 16 << 20;

/// This build: its version, and a digest of the sources that decide.
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("RENDEZVIP_SOURCES"));

/// The arguments of an engine's constructor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EngineConfig {
    /// The build that recorded, as [`BUILD`]. Early builds name their version alone.
    pub build: String,
    /// The time of construction in milliseconds since 1970, for people.
    pub wall_ms: u64,
    /// The node's incarnation.
    pub incarnation: Startup,
    /// The timing until the first desired state is loaded.
    pub timing: Timing,
    /// The limits for first and later announcements, per second and interface.
    pub rates: (u32, u32),
}

impl EngineConfig {
    /// Constructs the engine.
    pub fn build(&self) -> Engine {
        Engine::new(self.incarnation.clone(), self.timing).announcing(self.rates.0, self.rates.1)
    }
}

/// A frame after the configuration.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Entry {
    /// One call of `step`.
    Step {
        /// Microseconds since the previous step, or since the construction.
        after: u64,
        /// The event.
        event: Event,
        /// The decisions. None if the event crashed the daemon.
        decided: Option<Vec<Decided>>,
    },
    /// Nothing follows.
    End(Ending),
}

/// Why a recording ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The daemon stopped.
    Stopped,
    /// The file reached its maximum size.
    Full,
    /// The disk was slower than the events.
    Overrun,
    /// The daemon died.
    Died,
}

/// An action or a change of the host, as a recording holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    /// A description for people. It may differ between versions.
    pub words: String,
    /// The first bytes of the SHA-256 of its content.
    pub check: [u8; 4],
}

impl Decided {
    fn new(words: String, content: &[u8]) -> Self {
        let hash = Sha256::digest(content);
        Self { words, check: [hash[0], hash[1], hash[2], hash[3]] }
    }

    /// Whether this is an action in formats 1 and 2. They also have edits of the host.
    fn is_action(&self) -> bool {
        let all = ["write ", "send ", "transmit ", "fetch ", "keep ", "left"];
        all.iter().any(|begin| self.words.starts_with(begin))
    }
}

/// A step in the form of a recording: changes of the host since `before`, and actions. Notes are
/// left out, because they only describe the rest for the log.
pub(crate) fn decided(now: Instant, before: &HostState, step: &Step) -> Vec<Decided> {
    let actions = step.actions.iter();
    let actions =
        actions.filter_map(|action| Some(Decided::new(describe_action(action), &content(action)?)));
    host_changes(now, before, &step.host).into_iter().chain(actions).collect()
}

fn bytes_of(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("every part of a recording serializes")
}

/// The bytes from which an action's checksum is computed; `None` for a note. Each kind of action
/// has a fixed tag, so that recordings of earlier formats can still be compared.
fn content(action: &Action) -> Option<Vec<u8>> {
    Some(match action {
        Action::Persist(on_disk) => bytes_of(&(1_u8, on_disk)),
        Action::Send(datagram) => bytes_of(&(3_u8, datagram)),
        Action::Transmit(frames) => bytes_of(&(7_u8, frames)),
        Action::Beacons(frames) => bytes_of(&(40_u8, frames)),
        Action::Fetch(digest) => bytes_of(&(9_u8, digest)),
        Action::Left => bytes_of(&10_u8),
        Action::Damped(damped) => bytes_of(&(12_u8, damped)),
        Action::Multicast(datagram) => bytes_of(&(15_u8, datagram)),
        Action::Owners(owners) => bytes_of(&(16_u8, owners)),
        Action::Strains(strains) => bytes_of(&(17_u8, strains)),
        Action::Ticket(cluster, request) => bytes_of(&(18_u8, cluster, request)),
        Action::TicketSeen(serial) => bytes_of(&(19_u8, serial)),
        Action::Gossip(datagram) => bytes_of(&(41_u8, datagram)),
        Action::Note(_) => return None,
    })
}

/// The differences of two states of the host.
fn host_changes(now: Instant, before: &HostState, host: &HostState) -> Vec<Decided> {
    let changed = host.vips.changed_since(&before.vips);
    let (started, others): (Vec<Vip>, Vec<Vip>) =
        changed.into_iter().partition(|vip| host.vips.attachment(*vip).is_some());
    let mut changes = Vec::new();
    for (verb, vips) in
        [("stop", others), ("start", started)].into_iter().filter(|(_, vips)| !vips.is_empty())
    {
        let standings: Vec<_> = vips.iter().map(|vip| (vip, host.vips.get(*vip))).collect();
        changes.push(Decided::new(format!("{verb} {}", some(&vips, 3)), &bytes_of(&standings)));
    }
    for (lease, old, new) in
        [("lease", before.lease, host.lease), ("own lease", before.alone, host.alone)]
    {
        if old == new {
            continue;
        }
        let words = match new.map(|until| micros(until.since(now))) {
            Some(left) => format!("{lease} for {}.{:03} ms", left / 1000, left % 1000),
            None => format!("no {lease}"),
        };
        changes.push(Decided::new(words, &bytes_of(&new)));
    }
    let HostState { guarded, may_be_alone, on_loopback, connections, .. } = host;
    if before.guarded != *guarded
        || before.may_be_alone != *may_be_alone
        || before.on_loopback != *on_loopback
        || before.connections != *connections
    {
        let words = format!(
            "guard {} VIPs, {} may be served alone, {} are on lo, {} have connections",
            guarded.as_ref().map_or(0, |vips| vips.len()),
            may_be_alone.len(),
            on_loopback.len(),
            connections.kept.len()
        );
        changes.push(Decided::new(
            words,
            &bytes_of(&(guarded, may_be_alone, on_loopback, connections)),
        ));
    }
    if before.senders != host.senders {
        let vips = some(host.senders.networks.values(), 3);
        let words = if vips.is_empty() {
            "send from no VIP".to_owned()
        } else {
            format!("send from {vips}")
        };
        changes.push(Decided::new(words, &bytes_of(&host.senders)));
    }
    if before.uplinks != host.uplinks {
        changes.push(Decided::new(
            format!("{} routes through uplinks", host.uplinks.len()),
            &bytes_of(&host.uplinks),
        ));
    }
    if before.macs != host.macs {
        let words = format!(
            "send from {} virtual MAC addresses, accept {}",
            host.macs.held.len(),
            host.macs.accepted.len()
        );
        changes.push(Decided::new(words, &bytes_of(&host.macs)));
    }
    changes
}

fn describe_action(action: &Action) -> String {
    match action {
        Action::Persist(on_disk) => format!("write {} to disk", describe_disk(on_disk)),
        Action::Send(datagram) => format!("send {} datagram {}", datagram.to, datagram.counter),
        Action::Multicast(datagram) => format!("send all datagram {}", datagram.counter),
        Action::Gossip(datagram) => format!("send {} gossip {}", datagram.to, datagram.counter),
        Action::Transmit(frames) => format!("transmit {} frames", frames.len()),
        Action::Beacons(frames) => format!("send {} beacons and pings", frames.len()),
        Action::Fetch(digest) => format!("fetch {}", digest.short()),
        Action::Owners(owners) => format!("keep the last owners of {} VIPs", owners.len()),
        Action::Strains(_) => "keep the recent stalls".to_owned(),
        Action::Damped(damped) => format!("keep the damping of {} pools", damped.len()),
        Action::Ticket(_, request) => request.to_string(),
        Action::TicketSeen(serial) => format!("keep the number of ticket {serial}"),
        Action::Left => "left".to_owned(),
        Action::Note(note) => describe_note(note),
    }
}

fn describe_note(note: &LogEntry) -> String {
    match note {
        LogEntry::View(view) => format!("accepted view {view}"),
        LogEntry::Lapsed { epoch } => format!("the lease expired, new epoch {epoch}"),
        LogEntry::Took { vip, from: Some(from) } => format!("took {vip} from {from}"),
        LogEntry::Took { vip, from: None } => format!("took {vip}"),
        LogEntry::ServesAlone { vips, with } => {
            let names: Vec<&str> = with.iter().map(NodeName::as_str).collect();
            format!("serves {vips} VIPs without a view, with [{}]", names.join(", "))
        }
        LogEntry::Won(commit) => format!("won the tie with {commit}"),
        LogEntry::Yielded(peer) => format!("yielded to the later voters of {peer}"),
        LogEntry::BorrowedVote => "borrowed the vote of its peer".to_owned(),
        LogEntry::Outdated(peer) => format!("ignores {peer}, whose release is too old"),
        LogEntry::WinEnded => "the win has ended".to_owned(),
        LogEntry::NoLongerAlone => "serves nothing without a view any more".to_owned(),
    }
}

/// Decisions that help to find a cause. Datagrams and renewed leases are left out, because almost
/// every step has some.
pub fn describe_step(now: Instant, before: &HostState, step: &Step) -> String {
    let before = HostState { lease: step.host.lease.or(before.lease), ..before.clone() };
    let host = host_changes(now, &before, &step.host).into_iter().map(|change| change.words);
    let is_routine = |action: &&Action| {
        matches!(action, Action::Send(_) | Action::Multicast(_) | Action::Gossip(_))
    };
    let actions = step.actions.iter().filter(|action| !is_routine(action)).map(describe_action);
    host.chain(actions).collect::<Vec<_>>().join("; ")
}

fn describe_disk(on_disk: &OnDisk) -> String {
    let configuration =
        on_disk.configuration.as_ref().map(|configuration| configuration.number.to_string());
    let configuration = configuration.unwrap_or_else(|| "none".to_owned());
    format!(
        "epoch {}, configuration {configuration} and a lease of {} ms",
        on_disk.epoch,
        on_disk.longest.as_millis()
    )
}

/// Converts the steps of one engine into entries.
#[derive(Debug)]
pub struct Tape {
    last: Instant,
}

impl Tape {
    /// Starts with an engine of this configuration, before its first step.
    pub const fn new(config: &EngineConfig) -> Self {
        Self { last: config.incarnation.at }
    }

    /// Steps the engine, and hands the bytes of the entry to `keep` even if the engine panics.
    pub fn step(
        &mut self,
        engine: &mut Engine,
        now: Instant,
        event: Event,
        keep: impl FnOnce(Vec<u8>),
    ) -> Step {
        // An `Entry::Step` piece by piece, as the engine consumes the event.
        let mut entry = bytes_of(&(0_u8, micros(now.since(self.last)), &event));
        self.last = now;
        entry.reserve(64);
        let mut guard = PendingEntry { entry, decided: None, keep: Some(keep) };
        let before = engine.host();
        let step = engine.step(now, event);
        guard.decided = Some(decided(now, &before, &step));
        drop(guard);
        step
    }
}

/// Passes an entry on when it is dropped, also during a panic.
struct PendingEntry<F: FnOnce(Vec<u8>)> {
    entry: Vec<u8>,
    decided: Option<Vec<Decided>>,
    keep: Option<F>,
}

impl<F: FnOnce(Vec<u8>)> Drop for PendingEntry<F> {
    fn drop(&mut self) {
        if let Some(keep) = self.keep.take() {
            self.entry.extend(bytes_of(&self.decided));
            keep(std::mem::take(&mut self.entry));
        }
    }
}

/// The checksum of a frame, which includes the checksum of the frame `before` it.
fn chained(before: [u8; 8], bytes: &[u8]) -> [u8; 8] {
    let hash = Sha256::new().chain_update(before).chain_update(bytes).finalize();
    std::array::from_fn(|at| hash[at])
}

/// Writes a recording.
#[derive(Debug)]
pub struct Writer<W> {
    to: W,
    check: [u8; 8],
    length: u64,
}

impl<W: Write> Writer<W> {
    /// Begins a recording.
    pub fn begin(mut to: W, config: &EngineConfig) -> io::Result<Self> {
        let title = format!("{TITLE}{FORMAT}\n");
        to.write_all(title.as_bytes())?;
        let mut writer = Self { to, check: [0; 8], length: title.len() as u64 };
        writer.entry(&bytes_of(config))?;
        Ok(writer)
    }

    /// The bytes of an entry, as [`Tape`] makes them.
    pub fn entry(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= MAX_FRAME);
        let length = length.ok_or_else(|| io::Error::other("an event too long for a recording"))?;
        self.check = chained(self.check, bytes);
        self.to.write_all(&length.to_le_bytes())?;
        self.to.write_all(&self.check)?;
        self.to.write_all(bytes)?;
        self.length += 12 + u64::from(length);
        Ok(())
    }

    /// Writes the end, and returns the underlying writer.
    pub fn end(mut self, ending: Ending) -> io::Result<W> {
        self.entry(&bytes_of(&Entry::End(ending)))?;
        self.to.flush()?;
        Ok(self.to)
    }

    /// Bytes written so far.
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// Flushes the underlying writer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Why bytes cannot be read as a recording.
#[derive(Debug)]
pub enum Unreadable {
    /// They do not begin like a recording.
    NotOne,
    /// The recording has this other format.
    Format(u32),
    /// The recording ends without its last entry.
    Cut,
    /// The frame at this byte was changed.
    Damaged(u64),
    /// The file cannot be read.
    Io(io::Error),
}

/// Reads a recording from an untrusted file.
#[derive(Debug)]
pub struct Reader<R> {
    from: R,
    format: u32,
    check: [u8; 8],
    at: u64,
}

impl<R: Read> Reader<R> {
    /// Reads the configuration of the engine.
    pub fn open(mut from: R) -> Result<(Self, EngineConfig), Unreadable> {
        let title = first_line(&mut from)?;
        let format = title
            .strip_prefix(TITLE)
            .and_then(|format| format.parse().ok())
            .ok_or(Unreadable::NotOne)?;
        if !(1..=FORMAT).contains(&format) {
            return Err(Unreadable::Format(format));
        }
        let mut reader = Self { from, format, check: [0; 8], at: title.len() as u64 + 1 };
        let config = reader.frame(decode_exactly)?.ok_or(Unreadable::Cut)?;
        Ok((reader, config))
    }

    /// Whether the decisions include the state of the host.
    pub(crate) const fn has_host_states(&self) -> bool {
        self.format >= 3
    }

    /// Number of bytes read so far.
    pub(crate) const fn position(&self) -> u64 {
        self.at
    }

    /// The next entry. No byte may follow an [`Entry::End`].
    pub fn entry(&mut self) -> Result<Entry, Unreadable> {
        let mut entry = self
            .frame(if self.format == 1 { entry_of_format_1 } else { decode_exactly })?
            .ok_or(Unreadable::Cut)?;
        if let Entry::Step { decided: Some(decided), .. } = &mut entry
            && !self.has_host_states()
        {
            decided.retain(Decided::is_action);
        }
        if matches!(entry, Entry::End(_)) && !self.read_up_to(1)?.is_empty() {
            return Err(Unreadable::Damaged(self.at));
        }
        Ok(entry)
    }

    /// The value in the next frame, or None at the end of the file.
    fn frame<T>(&mut self, read: fn(&[u8]) -> Option<T>) -> Result<Option<T>, Unreadable> {
        let begins = self.at;
        let head = self.read_up_to(12)?;
        let Some((length, check)) = head.split_first_chunk::<4>() else {
            return if head.is_empty() { Ok(None) } else { Err(Unreadable::Cut) };
        };
        let length = u32::from_le_bytes(*length);
        if check.len() < 8 {
            return Err(Unreadable::Cut);
        }
        if length > MAX_FRAME {
            return Err(Unreadable::Damaged(begins));
        }
        let bytes = self.read_up_to(u64::from(length))?;
        if bytes.len() < length as usize {
            return Err(Unreadable::Cut);
        }
        self.check = chained(self.check, &bytes);
        self.at += 12 + u64::from(length);
        if self.check != check {
            return Err(Unreadable::Damaged(begins));
        }
        read(&bytes).map(Some).ok_or(Unreadable::Damaged(begins))
    }

    /// Up to `length` bytes, fewer at the end of the file.
    fn read_up_to(&mut self, length: u64) -> Result<Vec<u8>, Unreadable> {
        let mut bytes = Vec::new();
        self.from.by_ref().take(length).read_to_end(&mut bytes).map_err(Unreadable::Io)?;
        Ok(bytes)
    }
}

/// Decodes a value. Returns `None` if the bytes are malformed, or if some are left over.
fn decode_exactly<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Option<T> {
    postcard::take_from_bytes(bytes)
        .ok()
        .filter(|(_, rest)| rest.is_empty())
        .map(|(value, _)| value)
}

/// An entry of format 1, which has another layout for a loaded desired state.
fn entry_of_format_1(bytes: &[u8]) -> Option<Entry> {
    // The positions of `Entry::Step` and `Event::Loaded` in their lists.
    const STEP: u8 = 0;
    const LOADED: u8 = 2;

    match postcard::take_from_bytes::<(u8, u64, u8)>(bytes) {
        Ok(((STEP, after, LOADED), rest)) => {
            let (generation, decided) = decode_exactly::<(FirstGeneration, _)>(rest)?;
            Some(Entry::Step { after, event: Event::Loaded(Arc::new(generation.into())), decided })
        }
        _ => decode_exactly(bytes),
    }
}

/// The first line, without its end.
fn first_line(from: &mut impl Read) -> Result<String, Unreadable> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.len() < MAX_TITLE {
        match from.read(&mut byte) {
            Ok(0)
                if !line.is_empty()
                    && TITLE.as_bytes().starts_with(&line[..line.len().min(TITLE.len())]) =>
            {
                return Err(Unreadable::Cut);
            }
            Ok(0) => break,
            Ok(_) if byte == *b"\n" => {
                return String::from_utf8(line).map_err(|_| Unreadable::NotOne);
            }
            Ok(_) => line.push(byte[0]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(Unreadable::Io(error)),
        }
    }
    Err(Unreadable::NotOne)
}

/// Whether a file that begins with these bytes is a recording, in any version of the format.
pub fn is_recording(begin: &[u8]) -> bool {
    begin.starts_with(TITLE.as_bytes())
}

/// A short description of an event for people.
pub fn describe_event(event: &Event) -> String {
    match event {
        Event::Tick => "a deadline passed".to_owned(),
        Event::Heartbeat(_) | Event::Backlog(_) => {
            let describe = |Heard { from, epoch, counter, .. }: &Heard| {
                format!("heartbeat {counter} of {from}@{epoch}")
            };
            event.heartbeats().iter().map(describe).collect::<Vec<_>>().join(", ")
        }
        Event::Loaded(generation) => {
            format!("loaded {} as {}", generation.revision, generation.digest().short())
        }
        Event::MayForm(names, forming) => {
            format!("{} nodes may form a cluster: {forming:?}", names.len())
        }
        Event::Interfaces(interfaces) => {
            let usable = interfaces
                .iter()
                .filter(|(_, interface)| interface.usable)
                .map(|(name, _)| name.as_str());
            format!("usable interfaces: {}", usable.collect::<Vec<_>>().join(", "))
        }
        Event::Foreign(vips) => format!("{} foreign addresses on this host", vips.len()),
        Event::Limits(limits) => format!("limits, {} addresses reserved", limits.reserved.len()),
        Event::Frame { interface, bytes } => {
            format!("frame of {} bytes on {interface}", bytes.len())
        }
        Event::AgentReport(report) => format!("the agent reports revision {}", report.attempted),
        Event::Attached(vips) => format!("attached {}", some(vips, 3)),
        Event::Accepts(vips) => format!("the host accepts traffic for {}", some(vips, 3)),
        Event::Refused(vips) => {
            format!("the kernel refused {}", some(vips.iter().map(|(vip, _)| vip), 3))
        }
        Event::Removed(vips) => format!("removed from outside: {}", some(vips, 3)),
        Event::Check { check, passes } => {
            format!("check {check} {}", if *passes { "passes" } else { "fails" })
        }
        Event::Forwarding(findings) => format!("forwarding: {findings:?}"),
        Event::HeartbeatWanted(peer) => format!("an urgent message waits for {peer}"),
        Event::Gossip { from, epoch, counter, .. } => format!("gossip {counter} of {from}@{epoch}"),
        Event::Seeds(seeds) => format!("seeds: {}", some(seeds.addresses.keys(), 3)),
        Event::Keepalived { runs: true } => "keepalived has started".to_owned(),
        Event::Keepalived { runs: false } => "keepalived has stopped".to_owned(),
        Event::OwnAddress(address) => format!("own address {address}"),
        Event::LastChange(Some(change)) => format!("served {} last", change.generation.short()),
        Event::LastChange(None) => "a roster has the served manifests".to_owned(),
        Event::FailedRun(check, _) => format!("a run of check {check} has failed"),
        Event::BackupScripts(pools) => format!("backup scripts for {}", some(pools, 3)),
        Event::BackupEnded { pool, has_succeeded: true, .. } => format!("a backup of {pool} now"),
        Event::BackupEnded { pool, .. } => format!("the backup script of {pool} has failed"),
        Event::FollowedPools(pools) => format!("units follow {}", some(pools, 3)),
        Event::Restarted => "the daemon was only restarted".to_owned(),
        Event::Drain => "drain".to_owned(),
        Event::Resume => "resume".to_owned(),
        Event::Leave => "leave".to_owned(),
        Event::Abandon => "abandon".to_owned(),
        Event::Form(names) => format!("form a new cluster of {} nodes", names.len()),
        Event::Persisted(on_disk) => format!("{} are on disk", describe_disk(on_disk)),
        Event::Owners(owners) => format!("last owners of {} VIPs", owners.len()),
        Event::DefinedChecks(checks) => {
            format!("the node configuration defines {} checks", checks.len())
        }
        Event::Strains(_) => "the recent stalls of an earlier run".to_owned(),
        Event::Load(bytes) => format!("the interface carries {bytes} bytes a second"),
        Event::Offers { ready, finishing } => {
            format!("offers: {} ready, {} finishing", ready.len(), finishing.len())
        }
        Event::PortChanged => "the switch port may have changed".to_owned(),
        Event::Routers(routers) => {
            format!("default gateways: [{}]", some(routers.values().flatten(), 3))
        }
        Event::Ticket(news) => news.to_string(),
        Event::Damped(damped) => format!("failback damped for {} pools", damped.len()),
        Event::Kept(vips) => {
            format!("connections left by an earlier run: {}", some(vips.keys(), 3))
        }
        Event::Connected(vips) => format!("open connections of {} VIPs", vips.len()),
        Event::Recorded(Recorded::Awaited) => "the agent reads the recorded voters".to_owned(),
        Event::Recorded(Recorded::Unreadable) => "the recorded voters cannot be read".to_owned(),
        Event::Recorded(Recorded::Voters(None)) => "no voters are recorded".to_owned(),
        Event::Recorded(Recorded::Voters(Some(voters))) => {
            let names: Vec<&str> = voters.current.iter().map(NodeName::as_str).collect();
            format!("recorded voters of configuration {}: {}", voters.number, names.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::super::event::{AgentReport, Limits, LocalInterface};
    use super::*;
    use rendezvip_lease::{Configuration, Forming, PeerReport, Rule, Says, Tag, ViewId};
    use rendezvip_manifest::{SourceFile, load};
    use rendezvip_membership::heartbeat::{Flags, Heartbeat};
    use rendezvip_membership::record::NodeRecord;
    use rendezvip_placement::generation::Generation;
    use rendezvip_placement::node_eligibility::NodeEligibility;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::name::{CheckName, InterfaceName, PoolName};

    /// A repository in which no field has its default.
    const REPOSITORY: &str = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  placement: rendezvous\n  \
        failover: {heartbeat: 50ms, profile: fast}\n---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-a, labels: {rack: r1}}\n\
        spec: {address: \"10.99.0.10:7847\", weight: 3, cordon: true}\n---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
        spec:\n  addresses: [10.99.0.100-10.99.0.102, \"fd99::100\"]\n  interfaces: [eth0]\n  nodeSelector: {matchLabels: {rack: r1}}\n  \
        prefer: [edge-a]\n  attach: loopback\n  together: true\n  failback: manual\n  handover: {linger: 5s}\n  \
        partition: available\n  health: [https]\n  suspend: true\n";

    fn heartbeat() -> Heartbeat {
        let me = NodeName::new("edge-a").unwrap();
        let view = ViewId { number: 7, tag: [7; 16] };
        let eligibility = NodeEligibility {
            interfaces: [(
                InterfaceName::new("eth0").unwrap(),
                ["10.99.0.0/16".parse().unwrap()].into(),
            )]
            .into(),
            ..NodeEligibility::default()
        };
        let configuration = Configuration::first([me.clone()].into());
        Heartbeat {
            lease: 165_000,
            longest: 165_000,
            flags: Flags::ANSWER_ME,
            loaded: vec![Digest::of(b"1")],
            disk: Some(Tag { number: 1, hash: [1; 8] }),
            accepted: Some(view),
            before: None,
            clean: Some(view),
            known_clean: vec![me.clone()],
            settled: vec![view],
            eligibility: Digest::of(b"2"),
            peers: vec![PeerReport { name: me.clone(), epoch: 1, counter: 2, says: Says::ACK }],
            eligibilities: vec![Arc::new(eligibility)],
            views: Vec::new(),
            configuration: Some(configuration.towards([me].into())),
            want_views: vec![view],
            want_eligibilities: vec![Digest::of(b"3")],
            gossip: vec![vec![1, 2, 3]],
            record_version: 1,
            record: Some(Arc::new(NodeRecord {
                macs: vec![[2, 0, 0, 0, 0, 1]],
                ..NodeRecord::default()
            })),
        }
    }

    /// One event of each kind, with a value in every field.
    fn every_event() -> Vec<Event> {
        let me = NodeName::new("edge-a").unwrap();
        let eth0 = InterfaceName::new("eth0").unwrap();
        let vips: Vec<Vip> =
            ["10.99.0.100", "fd99::100"].iter().map(|vip| vip.parse().unwrap()).collect();
        let desired = load(&[SourceFile { path: "all.yaml".to_owned(), text: REPOSITORY.into() }])
            .desired
            .unwrap();
        let interface = LocalInterface {
            usable: true,
            mac: rendezvip_wire::ethernet::MacAddr([2, 0, 0, 0, 0, 1]),
            subnets: ["10.99.0.0/16".parse().unwrap(), "fd99::/64".parse().unwrap()].into(),
            own: vec!["10.99.0.10".parse().unwrap(), "fe80::1".parse().unwrap()],
            router: true,
        };
        let limits = Limits {
            prefixes: Some(vec!["10.99.0.0/16".parse().unwrap()]),
            reserved: BTreeMap::from([(
                "10.99.0.1".parse().unwrap(),
                "the default gateway".to_owned(),
            )]),
        };
        let heard =
            Heard { from: me.clone(), epoch: 1, counter: 2, heartbeat: Arc::new(heartbeat()) };
        vec![
            Event::Tick,
            Event::Heartbeat(heard.clone()),
            Event::Loaded(Arc::new(Generation::new(Arc::new(desired), "main@sha1:1".to_owned()))),
            Event::MayForm([me.clone()].into(), Forming::ByHand),
            Event::Interfaces(BTreeMap::from([(eth0.clone(), interface)])),
            Event::Foreign(vips.iter().copied().collect()),
            Event::Limits(limits),
            Event::Frame { interface: eth0, bytes: vec![0xff; 42] },
            Event::AgentReport(Box::new(AgentReport {
                build: "0.1.0".to_owned(),
                can_push: true,
                ..AgentReport::default()
            })),
            Event::Attached(vips.clone()),
            Event::Refused(vec![(vips[0], "no".to_owned())]),
            Event::Removed(vips.clone()),
            Event::Check { check: CheckName::new("https").unwrap(), passes: true },
            Event::Drain,
            Event::Resume,
            Event::Leave,
            Event::Abandon,
            Event::Form(BTreeSet::from([me])),
            Event::Damped(BTreeMap::from([(
                PoolName::new("web").unwrap(),
                Instant::from_micros(7),
            )])),
            Event::Persisted(config().incarnation.on_disk),
            Event::Accepts(vips.clone()),
            Event::Kept(BTreeMap::from([(vips[0], Instant::from_micros(7))])),
            Event::Connected(vips.into_iter().collect()),
            Event::Recorded(Recorded::Voters(config().incarnation.on_disk.configuration)),
            Event::Owners(Arc::new(
                [("10.99.0.100".parse().unwrap(), config().incarnation.me)].into(),
            )),
            Event::DefinedChecks([CheckName::new("https").unwrap()].into()),
            Event::PortChanged,
            Event::Gossip { from: config().incarnation.me, epoch: 1, counter: 2, message: vec![3] },
            Event::Seeds(Box::new(rendezvip_membership::hosts::Seeds {
                cluster: "lab".parse().unwrap(),
                addresses: [(config().incarnation.me, "10.99.0.10:7847".parse().unwrap())].into(),
                knows_roster: true,
            })),
            Event::OwnAddress("[fd99::10]:7847".parse().unwrap()),
            Event::Keepalived { runs: true },
            Event::LastChange(Some(Default::default())),
            Event::BackupScripts(["web".parse().unwrap()].into()),
            Event::BackupEnded {
                pool: "web".parse().unwrap(),
                order: crate::BackupOrder {
                    given_at: Instant::from_micros(5),
                    task: crate::BackupTask::RunScript,
                },
                has_succeeded: true,
            },
            Event::Restarted,
            Event::FollowedPools(["web".parse().unwrap()].into()),
            Event::Backlog(vec![heard.clone(), heard]),
        ]
    }

    fn config() -> EngineConfig {
        let me = NodeName::new("edge-a").unwrap();
        let on_disk = OnDisk {
            configuration: Some(Configuration::first([me.clone()].into())),
            ..OnDisk::default()
        };
        let incarnation = Startup {
            me,
            epoch: 7,
            on_disk,
            at: Instant::from_micros(5),
            without: vec![Rule::LapseIsFinal],
        };
        EngineConfig {
            build: "0.1.0".to_owned(),
            wall_ms: 9,
            incarnation,
            timing: Timing::default(),
            rates: (10, 1),
        }
    }

    #[test]
    fn every_event_survives_its_bytes() {
        for event in every_event() {
            let entry = Entry::Step { after: 3, event, decided: Some(Vec::new()) };
            let read: Entry = postcard::from_bytes(&bytes_of(&entry)).unwrap();
            assert_eq!(format!("{read:?}"), format!("{entry:?}"));
        }
        let read: EngineConfig = postcard::from_bytes(&bytes_of(&config())).unwrap();
        assert_eq!(format!("{read:?}"), format!("{:?}", config()));
    }

    #[test]
    fn tape_writes_whole_entries() {
        let config = config();
        let (mut tape, mut engine) = (Tape::new(&config), config.build());
        for event in every_event() {
            let taken = format!("{event:?}");
            let mut kept = None;
            let now = tape.last + std::time::Duration::from_micros(200);
            let before = engine.host();
            let step = tape.step(&mut engine, now, event, |entry| kept = Some(entry));
            let entry: Entry = postcard::from_bytes(&kept.unwrap()).unwrap();
            let Entry::Step { after, event, decided: recorded } = entry else {
                panic!("a step: {entry:?}")
            };
            assert_eq!((after, format!("{event:?}")), (200, taken));
            assert_eq!(recorded, Some(decided(now, &before, &step)));
        }
    }

    #[test]
    fn panic_keeps_its_event() {
        let mut kept = None;
        let died = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _guard = PendingEntry {
                entry: bytes_of(&(0_u8, 1_u64, &Event::Drain)),
                decided: None,
                keep: Some(|entry| kept = Some(entry)),
            };
            std::panic::resume_unwind(Box::new("a bug"));
        }));
        assert!(died.is_err());
        let entry: Entry = postcard::from_bytes(&kept.unwrap()).unwrap();
        assert!(
            matches!(entry, Entry::Step { after: 1, event: Event::Drain, decided: None }),
            "{entry:?}"
        );
    }

    /// If these bytes change, older recordings become unreadable, and [`FORMAT`] must increase.
    #[test]
    fn bytes_of_format_9_are_stable() {
        let line = |name: &str, bytes: &[u8]| {
            format!("{name}: {} bytes, {}\n", bytes.len(), Digest::of(bytes).short())
        };
        let mut lines = line("EngineConfig", &bytes_of(&config()));
        for event in every_event() {
            let name = format!("{event:?}");
            let name = name.split([' ', '(']).next().unwrap_or_default();
            lines.push_str(&line(name, &bytes_of(&Entry::Step { after: 3, event, decided: None })));
        }
        for ending in [Ending::Stopped, Ending::Full, Ending::Overrun, Ending::Died] {
            lines.push_str(&line(&format!("{ending:?}"), &bytes_of(&Entry::End(ending))));
        }
        assert_eq!(FORMAT, 9);
        insta::assert_snapshot!(lines);
    }
}
