//! The fence lets a frame that claims a guarded VIP leave this host only while the node holds the
//! VIP and the lease lasts. It is an nftables table of the family netdev, with chains on the hooks
//! of each interface. `fence::rules` builds its rules.
//!
//! A frame claims a VIP if it makes a neighbour map the VIP to our MAC address:
//! - ARP with the VIP as the sender, in replies and requests alike;
//! - a neighbour advertisement with the VIP as the target;
//! - a neighbour solicitation or a router advertisement with the VIP as the source (RFC 4861, 7.2.3
//!   and 6.3.4).
//!
//! The egress hook sees the kernel's own frames and those of packet sockets. The ingress hook drops
//! packets that open a connection to a held VIP once the lease is over.
//!
//! The end of the lease is absolute (`fence::rules::leases`). A transaction begins, shortens or
//! ends a lease. Frames extend it (`renewer`), and a transaction steps in wherever they fail.
//!
//! VIPs that may be served without a majority (pools of `partition: available`) have their own set,
//! and a second lease of the same form that counts for them alone. Rules that accept frames of
//! strict pools check the lease that a view grants.
//!
//! The table has the flags owner and persist (Linux 6.9). `nft flush ruleset` leaves it alone. When
//! this process dies the table stays, and closes by itself. Older kernels get an ordinary table,
//! and [`FenceWatch`] reports when another process changed it. `nftables::names` keeps a saved
//! ruleset from loading into the table.
//!
//! Kernels before 5.16 have no egress hook. There the fence uses other hooks
//! ([`Coverage::OwnFrames`]), and the daemon's packet sockets send by way of `lo` (`packet`). A
//! kernel without these hooks has no fence, and the node serves no VIP ([`Fence::absent`]).
//!
//! Two rules rewrite frames: the source of a solicitation from a lingering VIP, and the override
//! flag of an advertisement. Some kernels allow no rewriting in a user namespace (seen on 6.18.44),
//! and others restrict it. Whenever the kernel refuses these rules, the fence works without them.

pub mod audit;
mod own_changes;
mod renewer;
pub(crate) mod rules;
pub mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use libc::NETLINK_NETFILTER;
use socket2::SockRef;

use crate::host::netlink::device::Device;
use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_DUMP, Writer, attribute, messages, text, until_complete,
};
use crate::host::nftables::messages::{
    DELSETELEM, GETCHAIN, GETSETELEM, GETTABLE, NEWGEN, NEWSETELEM, SUBSYSTEM, message_type,
};
use crate::host::nftables::names::FENCE;
use crate::host::nftables::nfta;
use crate::host::nftables::reader::{Reader, vips_in};
use crate::system::clock::{self, LeaseEnd};
use crate::system::error::{HostCode, HostError, errno};
use rendezvip_engine::host::{HostState, VipOnHost, VirtualMacs};
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use renewer::Renewer;
pub use rules::Coverage;
use rules::leases::Lease;
use rules::slots::Slots;
use rules::virtual_macs::WITH_MAC;
use rules::{
    Batch, FAMILY_ARP, FAMILY_NETDEV, GUARDED, HELD, MAX_ELEMENTS, MAY_BE_ALONE, Rewrite, Step,
    header, interface_of_chain,
};

/// Name of the table in messages.
const TABLE: &str = FENCE.plain;

/// The effect of a fence that rewrites no frames.
pub(crate) const WITHOUT_REWRITES: &str =
    "the fence works without that, and IPv6 VIPs linger for a shorter time after a move";

/// The effect of a fence that renews its leases by transactions.
pub(crate) const WITH_TRANSACTIONS: &str = "each renewal of the fence is an nftables transaction, so with a large firewall \
    `iptables-save`, `nft list ruleset` and kube-proxy may never finish";

/// NFNLGRP_NFTABLES: notifications about changes of nftables.
const GROUP_NFTABLES: u32 = 7;

/// NFT_TABLE_F_OWNER | NFT_TABLE_F_PERSIST.
pub(crate) const OWNER_PERSIST: u32 = 0x2 | PERSIST;
/// The flag that remains after the owner has ended.
const PERSIST: u32 = 0x4;

/// Maximum size of an element in bytes: an IPv6 key, and the address as a comment for people.
const MAX_ELEMENT_SIZE: usize = 80;

/// How well the kernel protects the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// Owned and persistent: no other process can change it, and it outlives the daemon.
    Owned,
    /// An ordinary table (before Linux 6.9). Flushing the ruleset opens the fence until the daemon
    /// rebuilds it.
    Ordinary,
}

/// Why a transaction failed: an errno, and the step that caused it.
#[derive(Debug, Clone, Copy)]
struct Refusal {
    errno: i32,
    step: Option<Step>,
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self { errno: errno(&error), step: None }
    }
}

/// A netlink socket and the transaction in preparation, for both the daemon and its cleanup helper.
#[derive(Debug)]
struct Table {
    /// None on a kernel without nftables. All changes succeed there, and have no effect.
    channel: Option<Channel>,
    batch: Batch,
    /// The leases as the kernel's rules have them. Slots must match the mask in those rules, so
    /// this changes only after a commit.
    leases: [Lease; 2],
}

impl Table {
    fn new(channel: Option<Channel>) -> Self {
        Self { channel, batch: Batch::new(), leases: Lease::INTERVALS }
    }

    fn open() -> Result<Self, HostError> {
        let channel = Channel::open(NETLINK_NETFILTER).map_err(|error| match errno(&error) {
            code @ (libc::EPROTONOSUPPORT | libc::EAFNOSUPPORT) => {
                HostError::new(HostCode::NoNfTables, "open the fence by", "nfnetlink", Some(code))
            }
            code => HostError::admin("open the fence by", "nfnetlink", code),
        })?;
        // The kernel refuses a send that is larger than the buffer. A transaction with 65,536 VIPs
        // has 5 MiB, or twice that.
        channel.set_buffers(16 << 20, 1 << 20);
        // This socket owns the table. The cleanup helper can end the lease once it is closed.
        Ok(Self::new(Some(channel.closing_early())))
    }

    fn begin(&mut self) {
        // Reserve sequence numbers for the whole transaction, so that a late answer matches no
        // other.
        self.batch.start(self.channel.as_mut().map_or(0, |channel| channel.skip(1 << 16)));
        self.batch.leases = self.leases;
    }

    /// Sends the transaction and waits for the kernel's reply. The kernel applies all of it or
    /// nothing.
    fn commit(&mut self) -> Result<(), Refusal> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let Some(channel) = &mut self.channel else { return Ok(()) };
        let Batch { transaction, steps, .. } = &mut self.batch;
        if let Err((errno, sequence)) = transaction.commit(channel) {
            // The first sequence number stands for the whole transaction. The commands follow it.
            let position =
                sequence.and_then(|sequence| (sequence - transaction.first).checked_sub(1));
            let step = position.and_then(|position| steps.get(position as usize)).copied();
            return Err(Refusal { errno, step });
        }
        self.leases = self.batch.leases;
        Ok(())
    }

    /// The flags of an existing table.
    fn flags(&mut self, family: u8) -> Result<Option<u32>, Refusal> {
        until_complete(|refusal: &Refusal| Some(refusal.errno), || self.read_flags(family))
    }

    fn read_flags(&mut self, family: u8) -> Result<Option<u32>, Refusal> {
        let Some(channel) = &mut self.channel else { return Ok(None) };
        let mut flags = None;
        let name = self.batch.transaction.table;
        let table = |writer: &mut Writer| writer.put_str(nfta::TABLE_NAME, name);
        let asked =
            channel.ask(message_type(GETTABLE), NLM_F_ACK, &header(family), table, |message| {
                let value = attribute(message.body.get(4..).unwrap_or_default(), nfta::TABLE_FLAGS);
                flags = value
                    .and_then(|value| Some(u32::from_be_bytes(value.get(..4)?.try_into().ok()?)));
            });
        match asked {
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(None),
            Err(error) => Err(error.into()),
            Ok(()) => Ok(flags),
        }
    }

    /// Ends the leases of an existing table, and takes ownership if the table is an orphan.
    /// Returns false if there is no table.
    fn take_over(&mut self) -> Result<bool, Refusal> {
        let new_flags = match self.flags(FAMILY_NETDEV)? {
            None => return Ok(false),
            // If the owner is still alive, the kernel refuses the takeover.
            Some(OWNER_PERSIST | PERSIST) => Some(OWNER_PERSIST),
            Some(_) => None,
        };
        if self.flags(FAMILY_ARP)?.is_some() {
            self.batch.coverage = Coverage::OwnFrames;
        }
        // The slots go too, because loading a saved ruleset can bring a timer back.
        let [lease, alone] = Lease::INTERVALS;
        let sets = [lease.name, alone.name, lease.slot_set, alone.slot_set];
        let all = match self.batch.coverage {
            Coverage::AllFrames => 4,
            Coverage::OwnFrames => 2,
        };
        for family in self.batch.coverage.families() {
            // A table without these sets was never finished.
            for count in [all, 0] {
                self.begin();
                self.batch.close_table(*family, new_flags, &sets[..count]);
                match self.commit() {
                    Err(Refusal { errno: libc::ENOENT, step: Some(Step::Lease) }) => {}
                    Err(refusal) => return Err(refusal),
                    Ok(()) => break,
                }
            }
        }
        Ok(true)
    }

    /// Takes the table over. Retries for some 3 s while another process owns it.
    fn take_over_with_retries(&mut self) -> Result<bool, Refusal> {
        for _ in 0..300 {
            match self.take_over() {
                Err(Refusal { errno: libc::EPERM, step: Some(_) }) => {
                    std::thread::sleep(Duration::from_millis(10))
                }
                result => return result,
            }
        }
        self.take_over()
    }

    /// Passes each message of a dump to `each`, without its header. Something that does not exist
    /// counts as empty.
    fn list(
        &mut self,
        kind: u16,
        set: Option<&str>,
        mut each: impl FnMut(&[u8]),
    ) -> Result<(), Refusal> {
        let Some(channel) = &mut self.channel else { return Ok(()) };
        let table = self.batch.transaction.table;
        let name_set = |writer: &mut Writer| {
            if let Some(set) = set {
                writer.put_str(nfta::SET_ELEM_LIST_TABLE, table);
                writer.put_str(nfta::SET_ELEM_LIST_SET, set);
            }
        };
        let listed = channel.ask(
            message_type(kind),
            NLM_F_DUMP,
            &header(FAMILY_NETDEV),
            name_set,
            |message| each(message.body.get(4..).unwrap_or_default()),
        );
        match listed {
            Err(error) if error.raw_os_error() != Some(libc::ENOENT) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// The VIPs in a pair of sets.
    fn vips(&mut self, sets: [&str; 2]) -> Result<BTreeSet<Vip>, Refusal> {
        let mut vips = BTreeSet::new();
        for set in sets {
            self.list(GETSETELEM, Some(set), |body| vips.extend(vips_in(body)))?;
        }
        Ok(vips)
    }
}

/// Leases with a new end, by their positions in [`lease_ends`].
#[derive(Debug, Default)]
struct LeaseChanges {
    /// The leases that frames can extend.
    extended: Vec<usize>,
    /// The leases that need a transaction.
    rewritten: Vec<usize>,
}

/// The fence of this network namespace.
#[derive(Debug)]
pub struct Fence {
    table: Table,
    keeping: Protection,
    /// None if each renewal of a lease is a transaction.
    renewer: Option<Renewer>,
    interfaces: Vec<Device>,
    /// The host as the kernel has it.
    state: HostState,
    /// The kernel refused a change, so it may have another state.
    is_refused: bool,
    /// The table's other name, until a transaction has replaced the table with that name.
    former_name: Option<&'static str>,
    /// Converts the end of a lease to the kernel's clock.
    pub clock: fn(Instant) -> Option<LeaseEnd>,
}

impl Fence {
    /// Opens the fence of this network namespace. It starts closed: any lease of an earlier process
    /// is over.
    ///
    /// VIPs that the earlier process guarded stay guarded, on the same interfaces, until `follow`
    /// and `interfaces` change that. So leftover addresses are silent while they are removed.
    ///
    /// If another living process owns the fence, this call waits some 3 s before it fails. The
    /// owner may be a cleanup helper, which needs that long to remove thousands of IPv6 addresses.
    pub fn open() -> Result<Self, HostError> {
        Self::open_as(Protection::Owned, Coverage::AllFrames)
    }

    /// Opens the fence with at most this protection. `Ordinary` behaves as on a kernel before Linux
    /// 6.9, and `OwnFrames` as on one before 5.16.
    pub fn open_as(keeping: Protection, coverage: Coverage) -> Result<Self, HostError> {
        // Open the packet socket first, so that the kernel closes it last when the daemon dies.
        // Closing it takes milliseconds, and the cleanup helper waits for the table's socket.
        let renewer = Renewer::open();
        let mut fence = Self::new(Table::open()?, keeping);
        fence.table.batch.coverage = coverage;
        // The live table comes first, because a cleanup helper gives it the plain name when it ends.
        for name in [FENCE.live, FENCE.plain] {
            fence.table.batch.transaction.table = name;
            let taken = fence.table.take_over_with_retries();
            if taken.map_err(|refusal| fence.explain("open", refusal))? {
                fence.load_earlier().map_err(|refusal| fence.explain("read", refusal))?;
            }
        }
        fence.table.batch.transaction.table = FENCE.live;
        fence.former_name = Some(FENCE.plain);
        if fence.coverage() == Coverage::AllFrames {
            // Without CAP_NET_RAW the node serves no VIP, and its other packet sockets report the
            // reason.
            fence.renewer = renewer.ok();
        }
        fence.build_first().map_err(|refusal| fence.explain("open", refusal))?;
        Ok(fence)
    }

    /// Builds the first table of this process, with the flags and hooks that the kernel supports.
    fn build_first(&mut self) -> Result<(), Refusal> {
        let mut built = self.build_on_present_interfaces();
        // EOPNOTSUPP: this kernel lacks the flag persist. EINVAL: it also lacks owner.
        if let Err(Refusal { errno: libc::EOPNOTSUPP | libc::EINVAL, step: Some(Step::Table) }) =
            built
        {
            self.keeping = Protection::Ordinary;
            built = self.build_on_present_interfaces();
        }
        built?;
        // The chain for renewals is on an egress hook, which proves that the kernel has them.
        if self.coverage() == Coverage::AllFrames
            && !self.renews_by_frames()
            && !self.has_egress_hook()?
        {
            self.table.batch.coverage = Coverage::OwnFrames;
            self.build()?;
        }
        Ok(())
    }

    /// Replaces the table, and leaves out interfaces that are gone. Before Linux 6.16 a chain needs
    /// its device.
    fn build_on_present_interfaces(&mut self) -> Result<(), Refusal> {
        loop {
            match self.build() {
                Err(Refusal {
                    errno: libc::ENOENT | libc::ENODEV,
                    step: Some(Step::Chain(index)),
                }) if index < self.interfaces.len() => _ = self.interfaces.remove(index),
                built => return built,
            }
        }
    }

    /// The fence of a kernel that can have none. It accepts every change, so the node must serve no
    /// VIP.
    pub(crate) fn absent() -> Self {
        Self::new(Table::new(None), Protection::Owned)
    }

    fn new(table: Table, keeping: Protection) -> Self {
        Self {
            table,
            keeping,
            renewer: None,
            interfaces: Vec::new(),
            state: HostState::default(),
            is_refused: false,
            former_name: None,
            clock: clock::lease_end,
        }
    }

    /// Adds chains to `lo` and deletes them, in one transaction. Kernels of distributions have the
    /// hook earlier or later than their version says.
    fn has_egress_hook(&mut self) -> Result<bool, Refusal> {
        let Ok(name) = InterfaceName::new("lo") else { return Ok(true) };
        let interface = Device::named(name);
        self.table.begin();
        self.table.batch.interface_chains(0, &interface);
        self.table.batch.delete_interface_chains(&interface);
        match self.table.commit() {
            Err(Refusal { errno: libc::EOPNOTSUPP | libc::EINVAL, step: Some(Step::Chain(_)) }) => {
                Ok(false)
            }
            Err(refusal) => Err(refusal),
            Ok(()) => Ok(true),
        }
    }

    /// The outgoing frames that pass the fence.
    pub const fn coverage(&self) -> Coverage {
        self.table.batch.coverage
    }

    /// How well the kernel protects the table.
    pub const fn keeping(&self) -> Protection {
        self.keeping
    }

    /// Whether the kernel has the rules by which frames extend a lease.
    pub const fn renews_by_frames(&self) -> bool {
        self.renewer.is_some()
    }

    /// Whether the frames that extend a lease keep failing, so that each renewal takes a
    /// transaction.
    pub fn are_frames_failing(&self) -> bool {
        self.renewer.as_ref().is_some_and(Renewer::is_failing)
    }

    /// VIPs that the fence guards, including those of an earlier process.
    pub fn guarded(&self) -> impl Iterator<Item = &Vip> {
        self.state.guarded.iter().flat_map(|guarded| guarded.iter())
    }

    /// Watches for changes by other processes. Only an ordinary table needs this.
    pub fn watch(&self) -> Result<FenceWatch, HostError> {
        let own_port = self.table.channel.as_ref().map_or(0, Channel::port);
        let channel = Channel::open(NETLINK_NETFILTER)
            .and_then(|mut channel| {
                channel.set_buffers(0, 1 << 20);
                SockRef::from(channel.socket()).attach_filter(&own_changes::filter(own_port))?;
                channel.join(GROUP_NFTABLES)?;
                Ok(channel)
            })
            .map_err(|error| HostError::admin("watch", "the nftables table", errno(&error)))?;
        Ok(FenceWatch { channel, own_port })
    }

    /// Puts the fence on exactly these interfaces. Before Linux 6.16 a missing interface is the
    /// error `InterfaceMissing`. Later kernels accept the name, and the fence is there when the
    /// interface appears.
    pub fn interfaces(&mut self, wanted: &[Device]) -> Result<(), HostError> {
        if wanted == self.interfaces {
            return Ok(());
        }
        let old = std::mem::replace(&mut self.interfaces, wanted.to_vec());
        // Since Linux 6.14, the chain of a deleted device stays without a hook. After a rename it
        // stays on the old device.
        let is_replaced =
            |new: &Device| old.iter().any(|old| old.name == new.name && old.index != new.index);
        if wanted.iter().any(is_replaced) {
            self.build().map_err(|refusal| self.restore_interfaces(old, refusal))?;
            return self.remove_ended_leases();
        }
        self.table.begin();
        let batch = &mut self.table.batch;
        for gone in old.iter().filter(|old| wanted.iter().all(|new| new.name != old.name)) {
            batch.delete_interface_chains(gone);
        }
        for (index, new) in wanted.iter().enumerate() {
            match old.iter().find(|old| old.name == new.name) {
                None => batch.interface_chains(index, new),
                Some(same) if same.own6 == new.own6 => {}
                Some(_) => batch.replace_egress_rules(new),
            }
        }
        batch.interface_rules(wanted);
        let mut committed = self.commit();
        if let Err(Refusal { step: Some(Step::Rewrite), .. }) = committed {
            committed = self.build();
        }
        committed.map_err(|refusal| self.restore_interfaces(old, refusal))?;
        self.remove_ended_leases()
    }

    /// Restores the list of interfaces after the kernel refused a new one, and returns the error.
    fn restore_interfaces(&mut self, old: Vec<Device>, refusal: Refusal) -> HostError {
        let error = self.explain("put on its interfaces", refusal);
        self.interfaces = old;
        error
    }

    /// Applies a state to the kernel. The fence drops the claims of guarded VIPs for which the host
    /// may not answer. Frames of other addresses pass freely.
    pub fn follow(&mut self, wanted: &HostState) -> Result<(), HostError> {
        let before = self.replace_state(wanted);
        let sent = if self.is_refused { self.build() } else { self.change(&before) };
        sent.map_err(|refusal| self.refused("change", refusal))?;
        self.remove_ended_leases()
    }

    /// Removes a lease that ended while its transaction waited for the kernel.
    fn remove_ended_leases(&mut self) -> Result<(), HostError> {
        // The kernel may have taken longer than a lease lasts. Its absolute end has passed then,
        // but a wall clock that was set back would revive it.
        if self.has_ended_lease() { self.commit_leases() } else { Ok(()) }
    }

    /// Records the wanted state, and returns the previous one.
    fn replace_state(&mut self, wanted: &HostState) -> HostState {
        let guarded = wanted.guarded.clone().or_else(|| self.state.guarded.clone());
        std::mem::replace(&mut self.state, HostState { guarded, ..wanted.clone() })
    }

    fn has_ended_lease(&self) -> bool {
        lease_ends(&self.state).into_iter().flatten().any(|end| clock::now() >= end)
    }

    /// Writes the difference between `before` and the current state. Deletions are the additions of
    /// the opposite direction.
    fn change(&mut self, before: &HostState) -> Result<(), Refusal> {
        let now = self.state.clone();
        let changed = now.vips.changed_since(&before.vips);
        self.table.begin();
        for (message, new, old) in [(DELSETELEM, before, &now), (NEWSETELEM, &now, before)] {
            self.write_elements(message, HELD, &newly_served(&changed, new, old))?;
            self.write_elements(
                message,
                GUARDED,
                &added(new.guarded.as_ref(), old.guarded.as_ref()),
            )?;
            self.write_elements(
                message,
                MAY_BE_ALONE,
                &added(Some(&new.may_be_alone), Some(&old.may_be_alone)),
            )?;
        }
        self.write_macs(&before.macs)?;
        let LeaseChanges { extended, rewritten } = self.lease_changes(before);
        for index in rewritten {
            self.write_lease(index);
        }
        // VIPs stop first, because the longer lease must not count for them.
        self.commit()?;
        self.table.begin();
        for index in extended {
            if !self.extend_lease(index) {
                self.write_lease(index);
            }
        }
        self.commit()
    }

    /// The leases whose ends differ between `before` and the current state.
    fn lease_changes(&self, before: &HostState) -> LeaseChanges {
        let mut changes = LeaseChanges::default();
        let ends = lease_ends(before).into_iter().zip(lease_ends(&self.state));
        for (index, (old, new)) in ends.enumerate() {
            if self.renews_by_frames() && old.is_some() && new > old {
                changes.extended.push(index);
            } else if new != old {
                changes.rewritten.push(index);
            }
        }
        changes
    }

    /// Adds the changes of virtual MAC addresses to the transaction.
    fn write_macs(&mut self, before: &Arc<VirtualMacs>) -> Result<(), Refusal> {
        let now = self.state.macs.clone();
        if now == *before {
            return Ok(());
        }
        self.table.batch.change_macs(before, &now);
        for (message, new, old) in [(DELSETELEM, before, &now), (NEWSETELEM, &now, before)] {
            self.write_elements(
                message,
                WITH_MAC,
                &new.vips.difference(&old.vips).copied().collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    }

    /// Adds elements to the transaction. If it outgrows a send, it is committed and a new one
    /// begins.
    fn write_elements(
        &mut self,
        message: u16,
        sets: [&str; 2],
        vips: &[Vip],
    ) -> Result<(), Refusal> {
        for vips in vips.chunks(MAX_ELEMENTS) {
            let limit = self.table.channel.as_ref().map_or(usize::MAX, Channel::send_limit);
            // Each VIP has an element in up to two tables.
            if self.table.batch.transaction.writer.size() + 2 * MAX_ELEMENT_SIZE * MAX_ELEMENTS
                > limit
            {
                self.commit()?;
                self.table.begin();
            }
            self.table.batch.elements(message, sets, vips.iter());
        }
        Ok(())
    }

    /// Adds the ends of both leases to the transaction. Each lease always has exactly one end.
    fn write_leases(&mut self) {
        for index in 0..self.table.leases.len() {
            self.write_lease(index);
        }
    }

    /// Adds the end of one lease to the transaction. `index` is the lease's position in
    /// [`lease_ends`].
    fn write_lease(&mut self, index: usize) {
        let end = lease_ends(&self.state)[index].and_then(self.clock);
        let batch = &mut self.table.batch;
        if let Some(end) = end
            && let Some(slots) = &mut batch.leases[index].slots
            && !slots.suit(end.remaining)
        {
            slots.resize(end.remaining);
            batch.replace_lease_rules(&self.interfaces);
        }
        batch.write_lease(batch.leases[index], end);
    }

    /// Whether [`extend`](Self::extend) can be tried.
    pub(crate) const fn can_extend(&self) -> bool {
        self.renews_by_frames() && !self.is_refused
    }

    /// Applies a state that changes nothing in the fence but to extend leases. Makes no
    /// transaction, and so never waits for another program. Returns false if a call of
    /// [`renew`](Self::renew) must follow.
    #[must_use]
    pub(crate) fn extend(&mut self, wanted: &HostState) -> bool {
        // Record the new ends first. Frames that fail in part still extend the kernel's lease, and
        // an earlier end must then count as shortening it.
        let before = self.replace_state(wanted);
        let LeaseChanges { extended, rewritten } = self.lease_changes(&before);
        let mut has_arrived = rewritten.is_empty();
        for index in extended {
            has_arrived &= self.extend_lease(index);
        }
        has_arrived && !self.has_ended_lease()
    }

    /// Extends one lease by frames. Returns false if that takes a transaction.
    fn extend_lease(&mut self, index: usize) -> bool {
        let Some(renewer) = &mut self.renewer else { return false };
        let Some(channel) = &mut self.table.channel else { return false };
        let Some(end) = lease_ends(&self.state)[index].and_then(self.clock) else { return false };
        renewer.extend(
            self.table.leases[index],
            end,
            Reader { channel, family: FAMILY_NETDEV, table: FENCE.live },
        )
    }

    /// Writes the ends of both leases again, because the wall clock was set or frames failed. A
    /// lease that is over is removed.
    pub fn renew(&mut self) -> Result<(), HostError> {
        self.commit_leases()?;
        self.remove_ended_leases()
    }

    /// Writes the ends of both leases in a transaction of their own.
    fn commit_leases(&mut self) -> Result<(), HostError> {
        self.table.begin();
        self.write_leases();
        self.commit().map_err(|refusal| self.refused("renew", refusal))
    }

    /// Ends both leases now.
    pub fn close(&mut self) -> Result<(), HostError> {
        self.state.lease = None;
        self.state.alone = None;
        self.renew()
    }

    /// Rebuilds the table in one transaction. An ordinary table needs this after another process
    /// changed it. Kernels before 6.16 need it after an interface came back, because they delete a
    /// chain with its device.
    pub fn rebuild(&mut self) -> Result<(), HostError> {
        self.build().map_err(|refusal| self.refused("rebuild", refusal))?;
        self.remove_ended_leases()
    }

    /// Guards only these VIPs, which stay on the host for the given time after the daemon stopped.
    /// Afterwards the table does nothing.
    pub(crate) fn expire(&mut self, kept: &BTreeMap<Vip, Duration>) -> Result<(), HostError> {
        /// The kernel removes an address up to a second late.
        const MARGIN: Duration = Duration::from_secs(10);
        let guarded = Some(Arc::new(kept.keys().copied().collect()));
        self.state = HostState { guarded, ..HostState::default() };
        self.table.batch.expires = kept.values().max().map(|left| *left + MARGIN);
        self.leave()
    }

    /// Closes the fence, and turns it into an ordinary table with the plain name. Call this before
    /// the process ends, unless it removes the fence.
    pub(crate) fn leave(&mut self) -> Result<(), HostError> {
        self.state.lease = None;
        self.state.alone = None;
        // The table outlives the daemon, and should leave no chain on `lo`.
        self.renewer = None;
        // Before version 1.1, nft cannot load its own listing of a table that has lost its owner.
        self.keeping = Protection::Ordinary;
        self.table.batch.transaction.table = FENCE.plain;
        self.former_name = Some(FENCE.live);
        self.build_on_present_interfaces().map_err(|refusal| self.explain("leave", refusal))
    }

    /// Deletes the table at an orderly stop, when no address is left to silence.
    pub fn remove(mut self) -> Result<(), HostError> {
        self.table.begin();
        self.table.batch.remove_tables(FENCE.live);
        self.table.batch.remove_tables(FENCE.plain);
        self.table.commit().map_err(|refusal| self.explain("remove", refusal))
    }

    /// The flags of our tables.
    const fn flags(&self) -> u32 {
        match self.keeping {
            Protection::Owned => OWNER_PERSIST,
            Protection::Ordinary => 0,
        }
    }

    /// Commits the transaction. If parts of the table are gone, rebuilds all of it: another process
    /// may have deleted them, or their interface disappeared.
    fn commit(&mut self) -> Result<(), Refusal> {
        match self.table.commit() {
            Err(Refusal { errno: libc::ENOENT, .. }) => self.build(),
            other => other,
        }
    }

    /// Replaces the table. If the kernel refuses a rewrite, tries the next form of it, and at last
    /// none. If it refuses the rules for renewals, the leases become intervals.
    fn build(&mut self) -> Result<(), Refusal> {
        loop {
            let built = self.try_build();
            if let Err(Refusal { errno, step: Some(Step::Renewal) }) = built
                && errno != libc::ENOMEM
            {
                let error = io::Error::from_raw_os_error(errno);
                tracing::warn!(%error, "the kernel refuses rules on the egress hook of lo; {WITH_TRANSACTIONS}");
                self.renewer = None;
                continue;
            }
            let Err(Refusal { errno, step: Some(Step::Rewrite) }) = built else { return built };
            let rewrites = &mut self.table.batch.rewrites;
            *rewrites = match *rewrites {
                Some(Rewrite::ByFrame) => Some(Rewrite::ByHeader),
                Some(Rewrite::ByHeader) | None => None,
            };
            if rewrites.is_none() {
                let error = io::Error::from_raw_os_error(errno);
                tracing::warn!(%error, "the kernel refuses rules that rewrite frames; {WITHOUT_REWRITES}");
            }
        }
    }

    fn try_build(&mut self) -> Result<(), Refusal> {
        let flags = self.flags();
        self.table.begin();
        let batch = &mut self.table.batch;
        batch.leases = Lease::INTERVALS;
        if self.renewer.is_some() {
            // While a table was missing, captures on `lo` could see its tokens. So each table gets
            // new ones.
            for (lease, end) in batch.leases.iter_mut().zip(lease_ends(&self.state)) {
                lease.slots = Slots::new();
                if let (Some(slots), Some(end)) = (&mut lease.slots, end) {
                    slots.resize(end.since(clock::now()));
                }
            }
        }
        if let Some(name) = self.former_name {
            batch.remove_tables(name);
        }
        batch.remove_tables(batch.transaction.table);
        batch.skeleton(flags);
        for (index, interface) in self.interfaces.iter().enumerate() {
            batch.interface_chains(index, interface);
        }
        batch.interface_rules(&self.interfaces);
        let HostState { guarded, may_be_alone, vips, .. } = self.state.clone();
        self.write_elements(NEWSETELEM, GUARDED, &added(guarded.as_ref(), None))?;
        self.write_elements(NEWSETELEM, HELD, &vips.served().collect::<Vec<_>>())?;
        self.write_elements(NEWSETELEM, MAY_BE_ALONE, &added(Some(&may_be_alone), None))?;
        self.write_macs(&Arc::default())?;
        self.write_leases();
        self.table.commit()?;
        self.is_refused = false;
        self.former_name = None;
        Ok(())
    }

    /// Adds the VIPs that an earlier process guarded, and its interfaces.
    fn load_earlier(&mut self) -> Result<(), Refusal> {
        until_complete(|refusal: &Refusal| Some(refusal.errno), || self.read_earlier())
    }

    fn read_earlier(&mut self) -> Result<(), Refusal> {
        let mut guarded = self.table.vips(GUARDED)?;
        guarded.extend(self.guarded());
        self.state.guarded = Some(Arc::new(guarded));
        let table = self.table.batch.transaction.table;
        let interfaces = &mut self.interfaces;
        self.table.list(GETCHAIN, None, |body| {
            let name = |kind| attribute(body, kind).and_then(text);
            if name(nfta::TABLE_NAME) == Some(table)
                && let Some(name) = name(nfta::CHAIN_NAME).and_then(interface_of_chain)
                && interfaces.iter().all(|known| known.name != name)
            {
                interfaces.push(Device::named(name));
            }
        })
    }

    fn refused(&mut self, operation: &'static str, refusal: Refusal) -> HostError {
        self.is_refused = true;
        self.explain(operation, refusal)
    }

    fn explain(&self, operation: &'static str, refusal: Refusal) -> HostError {
        let Refusal { errno, step } = refusal;
        let interface = match step {
            Some(Step::Chain(index)) => {
                self.interfaces.get(index).map(|interface| interface.name.as_str())
            }
            _ => None,
        };
        if self.coverage() == Coverage::OwnFrames
            && matches!(errno, libc::ENOENT | libc::EOPNOTSUPP | libc::EINVAL)
            && matches!(step, Some(Step::Table | Step::Rule))
        {
            let object =
                "this kernel: its nftables have neither egress hooks nor all that replaces them";
            return HostError::new(HostCode::NoFence, "silence a hung node on", object, None);
        }
        let (code, object) = match (errno, step, interface) {
            // Without the module, the kernel does not know the first request.
            (libc::EINVAL, None, _) => (HostCode::NoNfTables, "the fence".to_owned()),
            (libc::ENOENT | libc::ENODEV, _, Some(interface)) => {
                (HostCode::InterfaceMissing, format!("the fence on {interface}"))
            }
            (_, _, Some(interface)) if matches!(errno, libc::EOPNOTSUPP | libc::EINVAL) => {
                (HostCode::NoNfTables, format!("the fence on {interface}"))
            }
            (libc::EPERM, Some(_), _) => {
                (HostCode::FenceOwned, format!("the fence (table {TABLE})"))
            }
            (libc::EPERM, None, _) => (HostCode::NoNetAdmin, "the fence".to_owned()),
            (libc::EOPNOTSUPP, _, _) => (HostCode::NoNfTables, "the fence".to_owned()),
            (_, Some(step), _) => (HostCode::Refused, format!("the fence ({step:?})")),
            (_, None, _) => (HostCode::Refused, "the fence".to_owned()),
        };
        HostError::new(code, operation, object, Some(errno))
    }
}

/// The ends of the quorum's lease and of the self-granted one, in the order of [`Batch::leases`].
const fn lease_ends(state: &HostState) -> [Option<Instant>; 2] {
    [state.lease, state.alone]
}

/// Those of the `changed` VIPs that only the new state serves.
fn newly_served(changed: &[Vip], new: &HostState, old: &HostState) -> Vec<Vip> {
    let is_new =
        |vip: &Vip| new.vips.attachment(*vip).is_some() && old.vips.attachment(*vip).is_none();
    changed.iter().copied().filter(is_new).collect()
}

/// VIPs that only the new set has.
fn added(new: Option<&Arc<BTreeSet<Vip>>>, old: Option<&Arc<BTreeSet<Vip>>>) -> Vec<Vip> {
    match (new, old) {
        (Some(new), Some(old)) if Arc::ptr_eq(new, old) => Vec::new(),
        (Some(new), Some(old)) => new.difference(old).copied().collect(),
        (Some(new), None) => new.iter().copied().collect(),
        (None, _) => Vec::new(),
    }
}

/// Reports changes of the fence's table by other processes.
#[derive(Debug)]
pub struct FenceWatch {
    channel: Channel,
    own_port: u32,
}

impl FenceWatch {
    /// Reads all pending notifications. Returns true if another process changed the table, or if
    /// notifications were lost.
    pub fn touched(&mut self) -> bool {
        let mut touched = false;
        loop {
            let datagram = match self.channel.receive() {
                Ok(Some(datagram)) => datagram,
                Ok(None) => return touched,
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    touched = true;
                    continue;
                }
                Err(_) => return true,
            };
            touched |= messages(datagram).any(|message| {
                message.kind >> 8 == SUBSYSTEM
                    && message.kind != message_type(NEWGEN)
                    && message.port != self.own_port
                    && message
                        .body
                        .get(4..)
                        .and_then(|body| attribute(body, nfta::TABLE_NAME))
                        .and_then(text)
                        .is_some_and(|name| name == FENCE.live || name == FENCE.plain)
            });
        }
    }
}

impl AsFd for FenceWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.socket().as_fd()
    }
}

/// Closes the fence after its owner's death, as the first action of the cleanup helper. Everything
/// that it needs exists in advance.
#[derive(Debug)]
pub struct Closer(Table);

impl Closer {
    /// Opens the socket and allocates the buffers.
    pub fn prepare() -> Result<Self, HostError> {
        match Table::open() {
            Err(error) if error.code == HostCode::NoNfTables => Ok(Self(Table::new(None))),
            opened => opened.map(Self),
        }
    }

    /// Takes over the table and ends its lease. Returns false if there is no fence. The owner's
    /// socket may close slightly after its pipe, so this retries for `timeout` before it fails with
    /// EPERM.
    pub fn close(&mut self, timeout: Duration) -> Result<bool, HostError> {
        const PAUSE: Duration = Duration::from_micros(200);
        let mut left = timeout;
        loop {
            match self.0.take_over() {
                Err(Refusal { errno: libc::EPERM, .. }) if !left.is_zero() => {
                    std::thread::sleep(PAUSE);
                    left = left.saturating_sub(PAUSE);
                }
                Err(refusal) => return Err(HostError::admin("close", "the fence", refusal.errno)),
                Ok(is_there) => return Ok(is_there),
            }
        }
    }

    /// Leaves the closed fence as [`Fence::leave`] does. It still drops new connections to the VIPs
    /// that the daemon held.
    pub(crate) fn leave(self) -> Result<(), HostError> {
        let mut fence = Fence::new(self.0, Protection::Ordinary);
        let held = fence.load_earlier().and_then(|()| {
            until_complete(|refusal: &Refusal| Some(refusal.errno), || fence.table.vips(HELD))
        });
        let held = held.map_err(|refusal| fence.explain("read", refusal))?;
        // The rules are the same for each interface and `attach` mode of a VIP.
        if let Some(Device { name, .. }) = fence.interfaces.first() {
            for vip in held {
                let served =
                    VipOnHost::Serving { interface: name.clone(), attach: Attach::None, start: 0 };
                fence.state.vips.set(vip, Some(served));
            }
        }
        fence.leave()
    }
}
