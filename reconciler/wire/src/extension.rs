//! Lists the extensions, which are the messages that a heartbeat carries beside its fixed fields.
//!
//! The layout of a heartbeat is frozen, so each new fact between nodes gets a row here. A node
//! skips kinds that it does not know.
//!
//! Extensions share a field with foca's messages. Those begin with the length of a node's name, 1
//! to 253, as a varint. No such length begins with 0x00, 0xfe or 0xff, so these bytes mark an
//! extension, and foca refuses one that reaches it. New kinds begin with 0xfe.
//!
//! foca is the library for SWIM gossip. Each kind names the module that defines its content.

/// The first bytes of extensions, known or not.
const MARKS: [u8; 3] = [0x00, 0xfe, 0xff];

/// An extension that no build may ever read. Every heartbeat carries it, so a build that fails to
/// skip unknown kinds fails its first test, as with the reserved transport parameters of QUIC (RFC
/// 9000, section 18.1).
pub const RESERVED: [u8; 2] = [0xfe, 0x7f];

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = [$($byte:literal),*],)*) => {
        /// The kind of an extension.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The kind of a message, and its content.
            const fn split(message: &[u8]) -> Option<(Self, &[u8])> {
                match message {
                    $([$($byte,)* content @ ..] => Some((Self::$kind, content)),)*
                    _ => None,
                }
            }


            /// The bytes before the content. They never change, and are never reused.
            const fn prefix(self) -> &'static [u8] {
                match self {
                    $(Self::$kind => &[$($byte),*],)*
                }
            }
        }
    };
}

kinds! {
    /// Records of the history (`history::exchange`).
    History = [0x00, 1],
    /// The number of open connections (the agent's `peer_reports`).
    Connections = [0x00, 2],
    /// VIPs that moved away from the sender while connections stayed there
    /// (`engine::datapath::former_vips`).
    FormerVips = [0x00, 3],
    /// Pools whose services run on the sender (the agent's `peer_reports`).
    Services = [0x00, 4],
    /// The number of the datagram on its link (`loss`).
    Number = [0xff],
    /// The feature level of the sender (`engine::cluster::levels`).
    Level = [0xfe, 1],
    /// A part of a long eligibility report (`engine::cluster::long_eligibility`).
    ReportPart = [0xfe, 2],
    /// The sender's record (`membership::record`).
    Record = [0xfe, 3],
    /// Absent nodes whose VIPs wait for them (`engine::ownership::absences`).
    Awaiting = [0xfe, 8],
    /// Neighbours that use the sender's VIPs (`announce::users`).
    Users = [0xfe, 9],
    /// The latest ticket that the sender has seen, and whether it would win
    /// (`engine::cluster::tie`).
    Tie = [0xfe, 10],
    /// The path on which a copy arrived. The receiver adds it (`Heartbeat::mark_path`).
    Path = [0xfe, 11],
    /// The sender hears the receiver only on other paths than the first (`engine::health::paths`).
    HeardAside = [0xfe, 12],
    /// The VIPs that a node of a pair has served while the two were apart
    /// (`engine::ownership::pair::standing`).
    Standing = [0xfe, 20],
    /// The addresses that a standing refers to, and the receiver's share of them, if the nodes have
    /// different manifests (`engine::ownership::pair::shares`).
    Terms = [0xfe, 21],
    /// The loan of a vote between the nodes of a pair (`lease::Loan`).
    Loan = [0xfe, 30],
    /// Whether the sender reaches anybody on the first path (`engine::health::paths`).
    Port = [0xfe, 40],
    /// Checks that have just had a failed run on the sender (`engine::health::shared_failures`).
    FailedRuns = [0xfe, 41],
    /// Cards without heartbeats on which the sender misses its peer, and reaches a neighbour
    /// (`engine::health::service_ports`).
    ServicePorts = [0xfe, 42],
    /// The sender has lost a link, so its silence was no stall (`membership::tuner`).
    LostLink = [0xfe, 43],
    /// The sender has lost a link within the last two minutes (`engine::health::lost_links`).
    RecentLoss = [0xfe, 44],
    /// The generation that the sender serves alone, and that stale peers must wait for
    /// (`membership::alone::lead`).
    Lead = [0xfe, 60],
    /// The manifests that a sender without a lease served last (`membership::alone::lead`).
    LastChange = [0xfe, 61],
    /// A request for the number of forwarded packets that have arrived, or its reply
    /// (`forwarding::verifier`).
    Copies = [0xfe, 80],
    /// Gossip about the hosts that run (`membership::discovery`).
    Hosts = [0xfe, 90],
}

impl Kind {
    /// A message of this kind.
    pub fn message(self, content: &[u8]) -> Vec<u8> {
        [self.prefix(), content].concat()
    }

    /// The content of a message, if it is of this kind.
    pub fn content(self, message: &[u8]) -> Option<&[u8]> {
        message.strip_prefix(self.prefix())
    }
}

/// A message in a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message<'a> {
    /// A message of foca.
    Gossip(&'a [u8]),
    /// An extension and its content.
    Known(Kind, &'a [u8]),
    /// An extension of a later build, or the reserved one.
    Unknown,
}

impl<'a> Message<'a> {
    /// Looks the bytes up in the table.
    pub fn of(bytes: &'a [u8]) -> Self {
        match Kind::split(bytes) {
            Some((kind, content)) => Self::Known(kind, content),
            None if bytes.first().is_some_and(|first| !MARKS.contains(first)) => {
                Self::Gossip(bytes)
            }
            None => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_reads_back() {
        for kind in Kind::ALL {
            for content in [&[][..], &[1], &[0xfe, 1, 2]] {
                assert_eq!(Message::of(&kind.message(content)), Message::Known(*kind, content));
            }
        }
    }

    #[test]
    fn released_prefixes_stay() {
        let kinds = [
            Kind::History,
            Kind::Connections,
            Kind::FormerVips,
            Kind::Services,
            Kind::Number,
            Kind::Level,
        ];
        assert_eq!(
            kinds.map(Kind::prefix),
            [&[0, 1][..], &[0, 2], &[0, 3], &[0, 4], &[0xff], &[0xfe, 1]]
        );
    }

    #[test]
    fn unknown_kinds_are_skipped() {
        for bytes in [&RESERVED[..], &[], &[0], &[0xfe], &[0, 99, 1], &[0xfe, 99, 1]] {
            assert_eq!(Message::of(bytes), Message::Unknown, "{bytes:?}");
        }
    }

    #[test]
    fn no_node_name_begins_an_extension() {
        for length in 1..=253 {
            let bytes = postcard::to_vec(&"n".repeat(length)).unwrap();
            assert_eq!(Message::of(&bytes), Message::Gossip(&bytes));
        }
    }
}
