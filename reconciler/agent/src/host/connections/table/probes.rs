//! Follows probes through the kernel with temporary tables, so that packets at rest pay nothing.
//!
//! The probe of the host enters by `lo`. A rule copies it like a client's packet, so the copy meets
//! the real routing rules and the real firewall. The last hook drops it, so it never leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use libc::NETLINK_NETFILTER;
use socket2::Socket;

use super::{Counter, IPV4, IPV6, LOOPBACK, POST_ROUTING, PRE_ROUTING, octets};
use crate::host::connections::next_hops::ProbeHop;
use crate::host::netlink::tlv::Channel;
use crate::host::nftables::messages::{
    Expressions, META_IIF, META_OIF, TCP, TRANSPORT, Transaction,
};
use crate::host::nftables::names::{CONNECTIONS, PROBE, TEST};
use crate::host::nftables::reader::Reader;
use crate::system::packet_socket;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::forwarding::findings::{Family, Obstacle};
use rendezvip_wire::tcp_probe::{PORT, TcpProbe};

const PROBE_TABLE: &str = PROBE.live;
/// The table that counts the packets of peers' tests.
const TEST_TABLE: &str = TEST.live;

/// NFT_TABLE_F_OWNER: the table ends with this process.
const OWNER: u32 = 2;
const LOCAL_OUT: u32 = 3;
/// Priorities before and after those of all usual firewalls.
const FIRST: i32 = -1_000;
const LAST: i32 = 1_000_000;

// The chains of the probe. Each has a counter of the same name.
const COPIED: &str = "probe-copied";
const ROUTED: &str = "probe-routed";
const LEFT: &str = "probe-left";

/// A busy kernel handles frames on `lo` later, in another thread.
const WAIT_STEP: Duration = Duration::from_millis(5);
const WAIT_STEPS: u32 = 40;

/// The packets that each counter of a table has counted, by its name.
pub(crate) type Counts = BTreeMap<String, u64>;

/// The source port of a node's tests. It separates the tests that several nodes run at once.
pub(crate) fn test_port(sender: &NodeName) -> u16 {
    let [high, low, ..] = Digest::of(sender.as_str().as_bytes()).0;
    u16::from_be_bytes([high | 0x80, low])
}

const fn number_of(family: Family) -> u8 {
    match family {
        Family::V4 => IPV4.number,
        Family::V6 => IPV6.number,
    }
}

/// The sockets for probes and counters.
#[derive(Debug)]
pub(crate) struct Probes {
    channel: Channel,
    loopback: Socket,
    /// Flags of the tables; none before Linux 5.12.
    flags: u32,
    /// The tests that this host counts, by their sender and source address.
    tests: BTreeSet<(NodeName, IpAddr)>,
}

impl Probes {
    /// Opens the sockets.
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER)?,
            loopback: packet_socket::to_loopback()?,
            flags: OWNER,
            tests: BTreeSet::new(),
        })
    }

    /// The counts of real copies.
    pub(crate) fn copies(&mut self, family: Family) -> Counts {
        self.counts(CONNECTIONS.live, family)
    }

    /// Finds the obstacle that keeps copies for a VIP's port from leaving by an interface. An error
    /// means that the probe has shown nothing.
    pub(crate) fn probe_host(
        &mut self,
        interface: u32,
        vip: IpAddr,
        port: u16,
    ) -> io::Result<Option<Obstacle>> {
        let family = Family::of(vip);
        let hop = ProbeHop::add(interface, family)?;
        let written = self.write(PROBE_TABLE, family, |batch| {
            add_probe_rules(batch, interface, vip, port, hop.address());
        });
        let result = match written {
            Ok(()) => self.send_probe(vip, port),
            Err(libc::ENOENT) if self.lacks_dup(hop.address()) => Ok(Some(Obstacle::Modules)),
            Err(errno) => Err(io::Error::from_raw_os_error(errno)),
        };
        self.remove(PROBE_TABLE, family);
        result
    }

    /// The kernel has one error for all missing modules, so this tries `dup` alone.
    fn lacks_dup(&mut self, hop: IpAddr) -> bool {
        let written = self.write(PROBE_TABLE, Family::of(hop), |batch| {
            batch.chain(COPIED);
            batch.rule(COPIED, |e| _ = e.copy_to(hop));
        });
        written == Err(libc::ENOENT)
    }

    fn send_probe(&mut self, vip: IpAddr, port: u16) -> io::Result<Option<Obstacle>> {
        let probe = TcpProbe { source: vip, source_port: PORT, destination: vip, port };
        self.loopback.send(&probe.frame(MacAddr::ZERO, MacAddr::ZERO).unwrap_or_default())?;
        let family = Family::of(vip);
        for _ in 0..WAIT_STEPS {
            // The rule counts the original after its copy has passed all hooks, so a later reading
            // is complete.
            if self.counts(PROBE_TABLE, family).get(COPIED).is_some_and(|count| *count > 0) {
                let counts = self.counts(PROBE_TABLE, family);
                return match (counts.get(ROUTED), counts.get(LEFT)) {
                    (Some(0), _) => Ok(Some(Obstacle::Routing)),
                    (_, Some(0)) => Ok(Some(Obstacle::Firewall)),
                    (Some(_), Some(_)) => Ok(None),
                    _ => Err(io::ErrorKind::NotFound.into()),
                };
            }
            std::thread::sleep(WAIT_STEP);
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// The number of packets of a peer's test that have arrived. The first call starts the count.
    pub(crate) fn count_test(&mut self, sender: &NodeName, source: IpAddr) -> Option<u64> {
        let family = Family::of(source);
        if !self.tests.insert((sender.clone(), source)) {
            return self.counts(TEST_TABLE, family).remove(&Counter::Received.name(sender));
        }
        let mut tests = self.tests.clone();
        tests.retain(|(_, source)| Family::of(*source) == family);
        if let Err(errno) = self.write(TEST_TABLE, family, |batch| add_test_rules(batch, &tests)) {
            tracing::warn!(peer = %sender, errno, "cannot count the packets of a peer's forwarding test; it gets no result");
        }
        None
    }

    /// Stops counting the packets of tests.
    pub(crate) fn end_tests(&mut self) {
        let tests = std::mem::take(&mut self.tests);
        for family in BTreeSet::from_iter(tests.iter().map(|(_, source)| Family::of(*source))) {
            self.remove(TEST_TABLE, family);
        }
    }

    /// A table that cannot be read has no counters, and so proves nothing.
    fn counts(&mut self, table: &str, family: Family) -> Counts {
        let mut reader = Reader { channel: &mut self.channel, family: number_of(family), table };
        reader.named_counters().unwrap_or_default()
    }

    /// Replaces a table.
    fn write(
        &mut self,
        table: &'static str,
        family: Family,
        fill: impl Fn(&mut Transaction),
    ) -> Result<(), i32> {
        loop {
            let mut batch = self.begin_removal(table, family);
            batch.table(self.flags);
            fill(&mut batch);
            match batch.commit(&mut self.channel) {
                Err((libc::EOPNOTSUPP | libc::EINVAL, _)) if self.flags != 0 => self.flags = 0,
                result => return result.map_err(|(errno, _)| errno),
            }
        }
    }

    fn remove(&mut self, table: &'static str, family: Family) {
        if let Err((errno, _)) = self.begin_removal(table, family).commit(&mut self.channel) {
            tracing::debug!(table, errno, "cannot remove a temporary nftables table");
        }
    }

    fn begin_removal(&mut self, table: &'static str, family: Family) -> Transaction {
        let mut batch = Transaction::new(table, number_of(family));
        batch.begin(self.channel.skip(1 << 12));
        batch.remove_table(table);
        batch
    }
}

fn add_probe_rules(batch: &mut Transaction, interface: u32, vip: IpAddr, port: u16, hop: IpAddr) {
    for (chain, hook, priority) in
        [(COPIED, PRE_ROUTING, FIRST), (ROUTED, LOCAL_OUT, FIRST), (LEFT, POST_ROUTING, LAST)]
    {
        batch.base_chain(chain, hook, priority, None);
        batch.counter(chain);
    }
    batch.rule(COPIED, |e| {
        e.meta(META_IIF).equals(&LOOPBACK.to_ne_bytes()).is_probe(vip, PORT, port);
        e.copy_to(hop).count_in(COPIED).drop_packet();
    });
    for chain in [ROUTED, LEFT] {
        batch.rule(chain, |e| {
            e.is_probe(vip, PORT, port).meta(META_OIF).equals(&interface.to_ne_bytes());
            e.next_hop(0).equals(&octets(hop)).count_in(chain);
        });
    }
    batch.rule(LEFT, |e| e.is_probe(vip, PORT, port).drop_packet());
}

fn add_test_rules(batch: &mut Transaction, tests: &BTreeSet<(NodeName, IpAddr)>) {
    batch.base_chain("arrivals", PRE_ROUTING, FIRST, None);
    for (sender, source) in tests {
        let counter = Counter::Received.name(sender);
        batch.counter(&counter);
        batch.rule("arrivals", |e| {
            e.is_probe(*source, test_port(sender), PORT).count_in(&counter).drop_packet();
        });
    }
}

impl Expressions<'_> {
    fn is_probe(&mut self, source: IpAddr, source_port: u16, port: u16) -> &mut Self {
        let ports = [source_port.to_be_bytes(), port.to_be_bytes()].concat();
        self.source().equals(&octets(source)).protocol(TCP).load(TRANSPORT, 0, 4, 0).equals(&ports)
    }
}
