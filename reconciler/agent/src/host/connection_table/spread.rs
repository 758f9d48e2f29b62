//! VIPs that several nodes serve: packets go to the server of the client's bucket.
//!
//! In: the next hop of each bucket, now and earlier. Out: rules and sets of the tables. Not here: which node serves a bucket (`engine`).

use std::collections::{BTreeMap, BTreeSet};

use super::super::nft_messages::{
    ACCEPT, ACK, DROP, Expressions, GOTO, NETWORK, REGISTER, SYN, Set, TCP, TRANSPORT, TYPE_INTEGER,
};
use super::super::nfta;
use super::{ConnectionTable, Content, HERE, IPV6, NextHop, SHARED, Spread, VIPS};
use rendezvip_core::placement::spread::{BUCKETS, SEED};

/// A set that belongs to one rule: NFT_SET_ANONYMOUS | NFT_SET_CONSTANT. The kernel completes its name.
const BUCKET_SET: Set<'_> =
    Set { name: "__set%d", flags: 0x1 | 0x2, key: (TYPE_INTEGER, 4), size: None, expires: None, user_data: &[] };

/// Where a packet names the client whose bucket it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Source,
    Destination,
    /// An ICMP error quotes a packet to the client.
    Quoted,
}

impl Spread {
    /// The next hops of all nodes that may have connections of a bucket.
    pub(super) fn of_bucket(&self, bucket: usize) -> impl Iterator<Item = Option<NextHop>> + '_ {
        std::iter::once(&self.to).chain(&self.before).map(move |hops| hops[bucket])
    }

    /// The buckets that other nodes serve.
    fn present(&self) -> impl Iterator<Item = (usize, NextHop)> {
        self.to.iter().enumerate().filter_map(|(bucket, hop)| Some((bucket, (*hop)?)))
    }

    /// The buckets that other nodes served before, and no longer serve.
    fn earlier(&self) -> impl Iterator<Item = (usize, NextHop)> {
        let all = self.before.iter().flat_map(|before| before.iter().zip(&self.to).enumerate());
        all.filter_map(|(bucket, (before, to))| Some((bucket, before.filter(|_| before != to)?)))
    }

    /// The next hops of all buckets.
    pub(super) fn servers(&self) -> BTreeSet<Option<NextHop>> {
        std::iter::once(&self.to).chain(&self.before).flatten().copied().collect()
    }
}

impl ConnectionTable {
    /// Passes packets on to the node that serves the client's bucket.
    pub(super) fn spread(&mut self, chain: &str, spread: &Spread, content: &Content) {
        let family = self.family();
        self.batch.chain(chain);
        let set = format!("{chain}-vips");
        self.vips(&set, &spread.vips, None);
        self.batch.rule("before-routing", |e| e.destination().in_set(&set).verdict(GOTO, Some(chain)));
        self.accept_foreign(chain, content);
        self.accept_copies(chain, &set, spread.servers().into_iter().flatten().map(|hop| hop.mac));
        self.beyond(&format!("{chain}-beyond"), spread);
        self.batch.rule(chain, |e| e.route().not_in_set(SHARED).verdict(GOTO, Some(&format!("{chain}-beyond"))));
        if family.number == IPV6.number {
            // Neighbours verify the VIP's MAC address by unicast: solicitations and advertisements.
            for kind in [135, 136] {
                self.batch.rule(chain, |e| e.icmp(kind).verdict(ACCEPT, None));
            }
        }
        let goes_on = |e: &mut Expressions<'_>| _ = e.tcp_flags(SYN | ACK, SYN, false);
        self.follow(chain, spread, Client::Source, goes_on, |e| _ = e.protocol(TCP));
        // An error goes where the packet came from that it quotes.
        let errors = &format!("{chain}-errors");
        self.batch.chain(errors);
        for error in family.errors {
            self.batch.rule(chain, |e| e.icmp(*error).verdict(GOTO, Some(errors)));
        }
        let quotes_tcp = |e: &mut Expressions<'_>| {
            e.load(TRANSPORT, 8 + family.protocol, 1, 0);
            e.equals(&[TCP]);
        };
        self.follow(errors, spread, Client::Quoted, quotes_tcp, quotes_tcp);
        self.pass_on(errors, spread.present(), (Client::Quoted, false), |_| (), Some(DROP));
        self.pass_on(chain, spread.present(), (Client::Source, false), |_| (), Some(DROP));
        self.batch.rule(chain, |e| e.verdict(ACCEPT, None));
    }

    /// This host serves clients beyond the VIP's segment. Their connection may be at another node, if they came by the segment before, or
    /// if the owner ran an earlier release then.
    fn beyond(&mut self, chain: &str, spread: &Spread) {
        self.batch.chain(chain);
        // Other nodes may reset what they do not know, unless connections have moved lately.
        self.batch.rule(chain, |e| e.destination().not_in_set(VIPS).verdict(ACCEPT, None));
        self.batch.rule(chain, |e| e.protocol(TCP).asked().in_set(HERE).verdict(ACCEPT, None));
        let goes_on = |e: &mut Expressions<'_>| _ = e.tcp_flags(SYN | ACK, SYN, false);
        let client = (Client::Source, spread.by_port);
        self.pass_on(chain, spread.present().chain(spread.earlier()), client, goes_on, None);
        self.batch.rule(chain, |e| e.verdict(ACCEPT, None));
    }

    /// Passes what belongs to TCP connections on. `goes_on` matches what belongs to open ones, `all` new ones as well.
    fn follow(
        &mut self,
        chain: &str,
        spread: &Spread,
        client: Client,
        goes_on: impl Fn(&mut Expressions<'_>),
        all: impl Fn(&mut Expressions<'_>),
    ) {
        let client = (client, spread.by_port);
        // A connection of before a change may be known to the node that served the bucket then. All of these get its packets.
        self.pass_on(chain, spread.earlier(), client, &goes_on, None);
        let was_here = |(bucket, _): &(usize, NextHop)| spread.before.iter().any(|before| before[*bucket].is_none());
        self.pass_on(chain, spread.present().filter(was_here), client, goes_on, Some(ACCEPT));
        self.pass_on(chain, spread.present(), client, &all, Some(DROP));
        self.batch.rule(chain, |e| {
            all(e);
            e.verdict(ACCEPT, None);
        });
    }

    /// Adds a rule for each next hop: packets of its buckets that match get there, and `after` is their verdict here.
    ///
    /// One rule with a map would be shorter. But a commit empties a removed map while packets still pass the old rules, and these
    /// would stay here. A removed set keeps its elements.
    fn pass_on(
        &mut self,
        chain: &str,
        hops: impl Iterator<Item = (usize, NextHop)>,
        client: (Client, bool),
        matches: impl Fn(&mut Expressions<'_>),
        after: Option<u32>,
    ) {
        let mut by_hop: BTreeMap<NextHop, BTreeSet<usize>> = BTreeMap::new();
        hops.for_each(|(bucket, hop)| _ = by_hop.entry(hop).or_default().insert(bucket));
        for (hop, buckets) in by_hop {
            let address = self.family().address_of(&hop);
            let Some(buckets) = self.buckets(buckets.into_iter()) else { continue };
            self.batch.rule(chain, |e| {
                matches(e);
                e.bucket(client).in_anonymous_set(buckets).copy_to(address);
                if let Some(code) = after {
                    e.verdict(code, None);
                }
            });
        }
    }

    /// Adds a set of buckets for one rule, unless there are none. Returns its number.
    pub(super) fn buckets(&mut self, buckets: impl Iterator<Item = usize>) -> Option<u32> {
        let mut buckets = buckets.filter_map(|bucket| u32::try_from(bucket).ok()).peekable();
        buckets.peek()?;
        Some(self.add_set(BUCKET_SET, buckets.map(u32::to_ne_bytes)))
    }
}

impl Expressions<'_> {
    /// Loads the number of the client's bucket, which depends on the client's address, and also on its port `by_port`.
    pub(super) fn bucket(&mut self, (client, by_port): (Client, bool)) -> &mut Self {
        let family = self.ip();
        let length = family.address.1;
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
