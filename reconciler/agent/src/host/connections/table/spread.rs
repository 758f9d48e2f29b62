//! The rules for VIPs with `spread`. They hash each client to a bucket, and forward its packets to
//! the node that serves the bucket.

use std::collections::{BTreeMap, BTreeSet};

use super::{ConnectionTable, Content, NextHop, Original, SHARED, Spread, VIPS};
use crate::host::nftables::messages::{
    Expressions, NETWORK, REGISTER, Set, TCP, TRANSPORT, TYPE_INTEGER,
};
use crate::host::nftables::nfta;
use rendezvip_placement::spread::{BUCKETS, SEED};

/// A set that belongs to one rule: NFT_SET_ANONYMOUS | NFT_SET_CONSTANT. The kernel completes its
/// name.
const BUCKET_SET: Set<'_> = Set {
    name: "__set%d",
    flags: 0x1 | 0x2,
    key: (TYPE_INTEGER, 4),
    size: None,
    expires: None,
    user_data: &HOST_BYTE_ORDER,
};

/// Tells nft that a set's keys have the host's byte order (NFTNL_UDATA_SET_KEYBYTEORDER). Otherwise
/// it prints bucket 256 as 65536, and refuses to load the ruleset that it has saved.
const HOST_BYTE_ORDER: [u8; 6] = {
    let [a, b, c, d] = 1_u32.to_ne_bytes();
    [0, 4, a, b, c, d]
};

/// Where a packet names the client whose bucket it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Source,
    Destination,
    /// An ICMP error quotes a packet to the client.
    Quoted,
}

/// The fields of a packet whose hash chooses the bucket.
#[derive(Debug, Clone, Copy)]
pub(super) struct BucketKey {
    pub client: Client,
    /// Whether the client's port counts as well as its address.
    pub by_port: bool,
}

impl Spread {
    /// The next hops of all nodes that may have connections of a bucket.
    pub(super) fn of_bucket(&self, bucket: usize) -> impl Iterator<Item = Option<NextHop>> + '_ {
        std::iter::once(&self.to).chain(&self.before).map(move |hops| hops[bucket])
    }

    /// The buckets that other nodes serve.
    fn current(&self) -> impl Iterator<Item = (usize, NextHop)> {
        self.to.iter().enumerate().filter_map(|(bucket, hop)| Some((bucket, (*hop)?)))
    }

    /// The buckets that other nodes served before, and no longer serve.
    fn earlier(&self) -> Vec<(usize, NextHop)> {
        let mut moved = Vec::new();
        for earlier in &self.before {
            for (bucket, (old, new)) in earlier.iter().zip(&self.to).enumerate() {
                if let Some(hop) = old
                    && old != new
                {
                    moved.push((bucket, *hop));
                }
            }
        }
        moved
    }

    /// The next hops of all buckets.
    pub(super) fn servers(&self) -> BTreeSet<Option<NextHop>> {
        std::iter::once(&self.to).chain(&self.before).flatten().copied().collect()
    }
}

impl ConnectionTable {
    /// Passes packets on to the node that serves the client's bucket.
    pub(super) fn add_spread_rules(&mut self, chain: &str, spread: &Spread, content: &Content) {
        let family = self.family();
        self.batch.chain(chain);
        // The next owner of a kept VIP does not count its packets.
        self.sent_counters.clear();
        if spread.vips.is_subset(&content.owned) {
            for hop in spread.servers().into_iter().flatten() {
                self.sent_counters.extend(content.sent_counter(&hop).map(|name| (hop, name)));
            }
        }
        let set = format!("{chain}-vips");
        self.add_vip_set(&set, &spread.vips, None);
        self.batch.rule("before-routing", |e| e.destination().in_set(&set).goto(chain));
        self.accept_foreign(chain, content);
        self.accept_copies(chain, &set, spread.servers().into_iter().flatten().map(|hop| hop.mac));
        self.add_off_segment_rules(&format!("{chain}-beyond"), spread);
        self.batch.rule(chain, |e| {
            e.interface_and_vip().not_in_set(SHARED).goto(&format!("{chain}-beyond"))
        });
        if !family.is_ipv4() {
            // Neighbours verify the VIP's MAC address by unicast: solicitations and advertisements.
            for kind in [135, 136] {
                self.batch.rule(chain, |e| e.icmp(kind).accept());
            }
        }
        let is_open = |e: &mut Expressions<'_>| _ = e.continues_connection();
        self.forward_tcp(chain, spread, Client::Source, is_open, |e| _ = e.protocol(TCP));
        // An ICMP error goes to the node that sent the quoted packet.
        let errors = &format!("{chain}-errors");
        self.batch.chain(errors);
        for error in family.errors {
            self.batch.rule(chain, |e| e.icmp(*error).goto(errors));
        }
        let quotes_tcp = |e: &mut Expressions<'_>| {
            e.load(TRANSPORT, 8 + family.protocol, 1, 0);
            e.equals(&[TCP]);
        };
        self.forward_tcp(errors, spread, Client::Quoted, quotes_tcp, quotes_tcp);
        self.forward_buckets(
            errors,
            spread.current(),
            BucketKey { client: Client::Quoted, by_port: false },
            |_| (),
            Original::Dropped,
        );
        self.forward_buckets(
            chain,
            spread.current(),
            BucketKey { client: Client::Source, by_port: false },
            |_| (),
            Original::Dropped,
        );
        self.batch.rule(chain, |e| e.accept());
    }

    /// This host serves clients beyond the VIP's segment. Their connection may be at another node,
    /// if they came by the segment before.
    fn add_off_segment_rules(&mut self, chain: &str, spread: &Spread) {
        self.batch.chain(chain);
        // Other nodes may reset what they do not know, unless connections have moved lately.
        self.batch.rule(chain, |e| e.destination().not_in_set(VIPS).accept());
        self.accept_local_connections(chain);
        let is_open = |e: &mut Expressions<'_>| _ = e.continues_connection();
        let key = BucketKey { client: Client::Source, by_port: spread.by_port };
        self.forward_buckets(
            chain,
            spread.current().chain(spread.earlier()),
            key,
            is_open,
            Original::Continues,
        );
        self.batch.rule(chain, |e| e.accept());
    }

    /// Adds the rules that forward TCP packets. `is_open` matches packets of open connections, and
    /// `is_tcp` also those of new ones.
    fn forward_tcp(
        &mut self,
        chain: &str,
        spread: &Spread,
        client: Client,
        is_open: impl Fn(&mut Expressions<'_>),
        is_tcp: impl Fn(&mut Expressions<'_>),
    ) {
        let key = BucketKey { client, by_port: spread.by_port };
        // Every node that served the bucket earlier may know an open connection, so each one gets a
        // copy.
        self.forward_buckets(chain, spread.earlier(), key, &is_open, Original::Continues);
        let was_here = |(bucket, _): &(usize, NextHop)| {
            spread.before.iter().any(|before| before[*bucket].is_none())
        };
        self.forward_buckets(
            chain,
            spread.current().filter(was_here),
            key,
            is_open,
            Original::Accepted,
        );
        self.forward_buckets(chain, spread.current(), key, &is_tcp, Original::Dropped);
        self.batch.rule(chain, |e| {
            is_tcp(e);
            e.accept();
        });
    }

    /// Adds a rule for each next hop, which copies the matching packets of its buckets there.
    ///
    /// One rule with a map would be shorter. But a commit empties a removed map while packets still
    /// pass the old rules, and these would stay here. A removed set keeps its elements.
    fn forward_buckets(
        &mut self,
        chain: &str,
        hops: impl IntoIterator<Item = (usize, NextHop)>,
        key: BucketKey,
        matches: impl Fn(&mut Expressions<'_>),
        original: Original,
    ) {
        let mut by_hop: BTreeMap<NextHop, BTreeSet<usize>> = BTreeMap::new();
        for (bucket, hop) in hops {
            by_hop.entry(hop).or_default().insert(bucket);
        }
        for (hop, buckets) in by_hop {
            let address = self.family().address_of(&hop);
            let Some(buckets) = self.add_bucket_set(buckets.into_iter()) else { continue };
            let counter = self.sent_counters.get(&hop).cloned();
            let counting = counter.map(|counter| self.counting_chain(&counter, original));
            self.batch.rule(chain, |e| {
                matches(e);
                e.bucket(key).in_anonymous_set(buckets).copy_to(address);
                match &counting {
                    Some(counting) => e.jump(counting),
                    None => e.finish_original(original),
                }
            });
        }
    }

    /// Adds a set of buckets for one rule, unless there are none. Returns its number.
    pub(super) fn add_bucket_set(&mut self, buckets: impl Iterator<Item = usize>) -> Option<u32> {
        let mut buckets = buckets.filter_map(|bucket| u32::try_from(bucket).ok()).peekable();
        buckets.peek()?;
        Some(self.add_set(BUCKET_SET, buckets.map(u32::to_ne_bytes)))
    }
}

impl Expressions<'_> {
    /// Loads the number of the client's bucket.
    pub(super) fn bucket(&mut self, key: BucketKey) -> &mut Self {
        let BucketKey { client, by_port } = key;
        let family = self.ip();
        let length = family.address_length;
        // An ICMP error has eight bytes before the packet that it quotes.
        let quoted = 8 + family.destination;
        let (header, address, port) = match client {
            Client::Source => (NETWORK, family.source, 0),
            Client::Destination => (NETWORK, family.destination, 2),
            Client::Quoted => (TRANSPORT, quoted, quoted + length + 2),
        };
        self.load(header, address, length, 0);
        if by_port {
            self.load(TRANSPORT, port, 2, length / 4);
        }
        let length = length + if by_port { 4 } else { 0 };
        self.numbers(
            "hash",
            &[
                (nfta::HASH_SREG, REGISTER),
                (nfta::HASH_DREG, REGISTER),
                (nfta::HASH_LEN, length),
                (nfta::HASH_MODULUS, BUCKETS as u32),
                (nfta::HASH_SEED, SEED),
            ],
        )
    }

    /// Looks up the value in the register in a set of this transaction.
    pub(super) fn in_anonymous_set(&mut self, id: u32) -> &mut Self {
        self.expression("lookup", |w| {
            w.put_str(nfta::LOOKUP_SET, BUCKET_SET.name);
            w.put_be32(nfta::LOOKUP_SREG, REGISTER);
            w.put_be32(nfta::LOOKUP_SET_ID, id);
        })
    }
}
