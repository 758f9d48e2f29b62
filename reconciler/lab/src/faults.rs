//! Faults on the wire: nftables rules that drop frames at the ports of the bridge.
//!
//! In: the frames to drop. Out: one table of family netdev in the bridge's namespace, replaced as a
//! whole. The namespaces of the nodes, which have their own fence, are never touched.
//! Not here: unplugged cables and dead hosts (`segment`).

use std::collections::BTreeSet;
use std::io;

use libc::NETLINK_NETFILTER;
use nix::libc;
use rendezvip_agent::host::netlink::tlv::Channel;
use rendezvip_agent::host::nftables::messages::{
    DELTABLE, DROP, Expressions, LINK, NETWORK, REGISTER, TRANSPORT, Transaction,
};

use super::link::Mac;

/// The table's name.
const TABLE: &str = "faults";

/// Direction of a frame, seen from the host on the port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Frames to the host.
    In,
    /// Frames from the host.
    Out,
}

/// The frames that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frames {
    /// All frames.
    All,
    /// UDP over IPv4 to this port.
    Udp(u16),
    /// IPv4 multicast.
    Multicast,
    /// Frames that this host sent.
    From(Mac),
}

/// Frames that a port of the bridge drops.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    /// The port's interface.
    pub port: String,
    /// Seen from the host.
    pub direction: Direction,
    /// The affected frames.
    pub frames: Frames,
    /// Percentage that is dropped, at random.
    pub percent: u8,
}

/// Replaces all faults by `faults`, in the network namespace of the calling thread.
pub fn set(faults: &[Fault]) -> io::Result<()> {
    let mut channel = Channel::open(NETLINK_NETFILTER)?;
    let mut batch = Transaction::new(TABLE, libc::NFPROTO_NETDEV as u8);
    batch.begin(channel.skip(1 << 16));
    // A table must exist to be deleted, and creating an existing one is no error.
    batch.table(0);
    batch.command(DELTABLE, |_| ());
    batch.table(0);
    let chains: BTreeSet<(&str, Direction)> =
        faults.iter().map(|fault| (fault.port.as_str(), fault.direction)).collect();
    for (port, direction) in chains {
        // Frames to the host leave the bridge by the port.
        let hook = if direction == Direction::In {
            libc::NF_NETDEV_EGRESS
        } else {
            libc::NF_NETDEV_INGRESS
        };
        batch.base_chain(&chain_name(port, direction), hook.cast_unsigned(), 0, Some(port));
    }
    for fault in faults {
        batch.rule(&chain_name(&fault.port, fault.direction), |e| rule(e, fault));
    }
    batch.commit(&mut channel).map_err(|(errno, _)| io::Error::from_raw_os_error(errno))
}

fn chain_name(port: &str, direction: Direction) -> String {
    format!("{port}-{}", if direction == Direction::In { "in" } else { "out" })
}

fn rule(e: &mut Expressions<'_>, fault: &Fault) {
    match fault.frames {
        Frames::All => {}
        Frames::Udp(port) => {
            // NFT_META_PROTOCOL is the EtherType.
            e.meta(1).equals(&[0x08, 0x00]);
            e.load(NETWORK, 9, 1, 0)
                .equals(&[17])
                .load(TRANSPORT, 2, 2, 0)
                .equals(&port.to_be_bytes());
        }
        Frames::Multicast => _ = e.load(LINK, 0, 3, 0).equals(&[0x01, 0x00, 0x5e]),
        Frames::From(mac) => _ = e.load(LINK, 6, 6, 0).equals(&mac),
    }
    if fault.percent < 100 {
        // numgen random mod 100, then to network order, in which `cmp` compares.
        e.numbers("numgen", &[(1, REGISTER), (2, 100), (3, 1)])
            .numbers("byteorder", &[(1, REGISTER), (2, REGISTER), (3, 1), (4, 4), (5, 4)])
            .compare(libc::NFT_CMP_LT.cast_unsigned(), &u32::from(fault.percent).to_be_bytes());
    }
    e.verdict(DROP, None);
}
