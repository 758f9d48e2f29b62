//! Encodes nftables transactions and the expressions that rules consist of. `fence::rules` and
//! `connections::table` build their tables from them.
//!
//! This module writes the attributes by hand. netlink-packet-netfilter lacks the table flags, the
//! `byteorder` and `payload` writes that the fence consists of, and the commands that empty a set.
//!
//! Numbers: include/uapi/linux/netfilter/nfnetlink.h, nf_tables.h and
//! include/uapi/linux/netfilter.h.
#![expect(missing_docs, reason = "constants have the kernel's own names")]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::{names, nfta};
use crate::host::netlink::tlv::{
    Channel, Control, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST, Writer, messages,
};
use crate::system::error::errno;

/// Type of the message that begins a transaction.
const BATCH_BEGIN: u16 = 0x10;
/// Type of the message that ends a transaction.
const BATCH_END: u16 = 0x11;
/// nftables among the parts of nfnetlink (NFNL_SUBSYS_NFTABLES).
pub(crate) const SUBSYSTEM: u16 = 10;

// enum nf_tables_msg_types.
pub(crate) const NEWTABLE: u16 = 0;
pub(crate) const GETTABLE: u16 = 1;
pub const DELTABLE: u16 = 2;
pub(crate) const NEWCHAIN: u16 = 3;
pub(crate) const GETCHAIN: u16 = 4;
pub(crate) const DELCHAIN: u16 = 5;
pub(crate) const NEWRULE: u16 = 6;
pub(crate) const GETRULE: u16 = 7;
pub const DELRULE: u16 = 8;
pub(crate) const NEWSET: u16 = 9;
pub(crate) const DELSET: u16 = 11;
pub const NEWSETELEM: u16 = 12;
pub(crate) const GETSETELEM: u16 = 13;
pub const DELSETELEM: u16 = 14;
pub(crate) const NEWGEN: u16 = 15;
const NEWOBJ: u16 = 18;
pub(crate) const GETOBJ: u16 = 19;
const DELOBJ: u16 = 20;

/// NFT_OBJECT_COUNTER.
const COUNTER: u32 = 1;

// Verdicts.
pub const DROP: u32 = 0;
pub(crate) const ACCEPT: u32 = 1;
pub(crate) const JUMP: u32 = (-3_i32).cast_unsigned();
pub(crate) const GOTO: u32 = (-4_i32).cast_unsigned();
/// Continues after the rule that jumped here. Without one, the packet is accepted.
pub(crate) const RETURN: u32 = (-5_i32).cast_unsigned();

/// Number of nft's type for integers (`enum datatypes`). It only tells nft how to print and load a
/// set.
pub(crate) const TYPE_INTEGER: u32 = 4;
/// NFT_SET_ANONYMOUS: the set belongs to one rule.
const SET_ANONYMOUS: u32 = 0x1;
/// NFT_SET_TIMEOUT: elements may expire.
pub(crate) const SET_TIMEOUT: u32 = 0x10;

// Headers that offsets count from: enum nft_payload_bases.
pub const LINK: u32 = 0;
pub const NETWORK: u32 = 1;
pub const TRANSPORT: u32 = 2;

// Facts about a packet: enum nft_meta_keys.
pub(crate) const META_MARK: u32 = 3;
pub(crate) const META_IIF: u32 = 4;
pub(crate) const META_OIF: u32 = 5;
pub(crate) const META_IIFTYPE: u32 = 8;
pub(crate) const META_L4PROTO: u32 = 16;
pub(crate) const META_PKTTYPE: u32 = 19;

// Comparisons: enum nft_cmp_ops.
pub(crate) const EQUAL: u32 = 0;
pub(crate) const NOT_EQUAL: u32 = 1;
pub(crate) const LESS_THAN: u32 = 2;

/// NFT_REG32_00, the first of sixteen registers of 4 bytes. Single values are here.
pub const REGISTER: u32 = 8;

/// Protocol number and flags of TCP (RFC 9293).
pub(crate) const TCP: u8 = 6;
pub(crate) const FIN: u8 = 0x01;
pub(crate) const SYN: u8 = 0x02;
pub(crate) const RST: u8 = 0x04;
pub(crate) const PSH: u8 = 0x08;
pub(crate) const ACK: u8 = 0x10;

/// The type of a message, as netlink's header has it.
pub const fn message_type(message: u16) -> u16 {
    SUBSYSTEM << 8 | message
}

/// A set or a map.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Set<'a> {
    pub name: &'a str,
    pub flags: u32,
    /// Number of the type in nft, and length of a key.
    pub key: (u32, u32),
    /// Maximum number of elements, if the kernel has to know it.
    pub size: Option<u32>,
    /// How long an element stays.
    pub expires: Option<Duration>,
    /// The metadata by which nft prints and loads the set.
    pub user_data: &'a [u8],
}

/// The names of a table's chains, sets and counters. Anonymous sets belong to their rule.
#[derive(Debug, Default)]
pub struct Parts {
    pub chains: Vec<String>,
    pub sets: Vec<String>,
    pub counters: BTreeSet<String>,
}

/// Changes of the tables with one name. The kernel applies all of them or nothing.
#[derive(Debug)]
pub struct Transaction {
    pub writer: Writer,
    /// The name of the table that the next command is for.
    pub table: &'static str,
    /// The family of the table that the next command is for.
    pub family: u8,
    /// The number of the message that begins the transaction.
    pub first: u32,
    /// The number of the last command.
    last: u32,
    /// The chains and sets that the transaction adds.
    pub added: Parts,
    /// The tables that get chains, by family and name.
    with_new_chains: BTreeSet<(u8, &'static str)>,
}

impl Transaction {
    pub fn new(table: &'static str, family: u8) -> Self {
        Self {
            writer: Writer::with_capacity(16 * 1024),
            table,
            family,
            first: 0,
            last: 0,
            added: Parts::default(),
            with_new_chains: BTreeSet::new(),
        }
    }

    /// Begins a new transaction, whose sequence numbers start at `first`.
    pub fn begin(&mut self, first: u32) {
        self.first = first;
        self.last = first;
        self.added = Parts::default();
        self.with_new_chains.clear();
        self.writer.clear();
        self.writer.begin(BATCH_BEGIN, NLM_F_REQUEST, first, &[0, 0, 0, SUBSYSTEM as u8]);
        self.writer.end();
    }

    /// Adds a command on the table. `rest` writes the attributes after the table's name, which is
    /// attribute 1 of every command.
    pub fn command(&mut self, message: u16, rest: impl FnOnce(&mut Writer)) {
        let flags = match message {
            NEWRULE => NLM_F_CREATE | NLM_F_APPEND,
            NEWTABLE | NEWCHAIN | NEWSET | NEWSETELEM | NEWOBJ => NLM_F_CREATE,
            _ => 0,
        };
        match message {
            NEWCHAIN => _ = self.with_new_chains.insert((self.family, self.table)),
            DELTABLE => _ = self.with_new_chains.remove(&(self.family, self.table)),
            _ => {}
        }
        self.last = self.last.wrapping_add(1);
        self.writer.begin(
            message_type(message),
            NLM_F_REQUEST | flags,
            self.last,
            &[self.family, 0, 0, 0],
        );
        self.writer.put_str(nfta::TABLE_NAME, self.table);
        rest(&mut self.writer);
        self.writer.end();
    }

    pub fn table(&mut self, flags: u32) {
        self.command(NEWTABLE, |w| w.put_be32(nfta::TABLE_FLAGS, flags));
    }

    /// Deletes the family's table with this name, if there is one. This takes two commands.
    pub fn remove_table(&mut self, name: &'static str) {
        let table = std::mem::replace(&mut self.table, name);
        // Create the table, so that there is one to delete. Without flags, an existing table keeps
        // its own.
        self.command(NEWTABLE, |_| ());
        self.command(DELTABLE, |_| ());
        self.table = table;
    }

    /// Removes all rules of the table, and these chains and sets.
    pub(crate) fn remove(&mut self, parts: &Parts) {
        self.command(DELRULE, |_| ());
        for name in &parts.chains {
            self.command(DELCHAIN, |w| w.put_str(nfta::CHAIN_NAME, name));
        }
        for name in &parts.sets {
            self.command(DELSET, |w| w.put_str(nfta::SET_NAME, name));
        }
    }

    /// Adds a counter. One that exists keeps its count.
    pub(crate) fn counter(&mut self, name: &str) {
        if self.added.counters.insert(name.to_owned()) {
            self.command(NEWOBJ, |w| {
                w.put_str(nfta::OBJ_NAME, name);
                w.put_be32(nfta::OBJ_TYPE, COUNTER);
                w.nest(nfta::OBJ_DATA, |w| w.put(nfta::COUNTER_PACKETS, &[0; 8]));
            });
        }
    }

    /// Removes those counters of `earlier` that this transaction has not added again.
    pub(crate) fn remove_unused_counters(&mut self, earlier: &Parts) {
        for name in &earlier.counters - &self.added.counters {
            self.command(DELOBJ, |w| {
                w.put_str(nfta::OBJ_NAME, &name);
                w.put_be32(nfta::OBJ_TYPE, COUNTER);
            });
        }
    }

    pub(crate) fn chain(&mut self, name: &str) {
        self.added.chains.push(name.to_owned());
        self.command(NEWCHAIN, |w| w.put_str(nfta::CHAIN_NAME, name));
    }

    /// Adds a chain that packets enter by a hook, in some families that of a device.
    pub fn base_chain(&mut self, name: &str, hook: u32, priority: i32, device: Option<&str>) {
        self.added.chains.push(name.to_owned());
        self.command(NEWCHAIN, |w| {
            w.put_str(nfta::CHAIN_NAME, name);
            w.put_str(nfta::CHAIN_TYPE, "filter");
            w.put_be32(nfta::CHAIN_POLICY, ACCEPT);
            w.nest(nfta::CHAIN_HOOK, |w| {
                w.put_be32(nfta::HOOK_HOOKNUM, hook);
                w.put_be32(nfta::HOOK_PRIORITY, priority.cast_unsigned());
                if let Some(device) = device {
                    w.put_str(nfta::HOOK_DEV, device);
                }
            });
        });
    }

    /// Adds an empty set. Returns its number.
    pub(crate) fn set(&mut self, set: &Set<'_>) -> u32 {
        self.set_with(set, |_| ())
    }

    /// Adds an empty set, for which `more` writes further attributes. Returns its number.
    pub(crate) fn set_with(&mut self, set: &Set<'_>, more: impl FnOnce(&mut Writer)) -> u32 {
        // The kernel wants each number once in a transaction.
        let id = self.last;
        if set.flags & SET_ANONYMOUS == 0 {
            self.added.sets.push(set.name.to_owned());
        }
        self.command(NEWSET, |w| {
            let timeout = if set.expires.is_some() { SET_TIMEOUT } else { 0 };
            w.put_str(nfta::SET_NAME, set.name);
            w.put_be32(nfta::SET_FLAGS, set.flags | timeout);
            let (key_type, key_length) = set.key;
            w.put_be32(nfta::SET_KEY_TYPE, key_type);
            w.put_be32(nfta::SET_KEY_LEN, key_length);
            w.put_be32(nfta::SET_ID, id);
            if let Some(size) = set.size {
                w.nest(nfta::SET_DESC, |w| w.put_be32(nfta::SET_DESC_SIZE, size));
            }
            if !set.user_data.is_empty() {
                w.put(nfta::SET_USERDATA, set.user_data);
            }
            if let Some(expires) = set.expires {
                w.put(
                    nfta::SET_TIMEOUT,
                    &u64::try_from(expires.as_millis()).unwrap_or(u64::MAX).to_be_bytes(),
                );
            }
            more(w);
        });
        id
    }

    /// Appends a rule to a chain.
    pub fn rule(&mut self, chain: &str, write: impl FnOnce(&mut Expressions<'_>)) {
        let family = self.family;
        self.command(NEWRULE, |w| {
            w.put_str(nfta::RULE_CHAIN, chain);
            w.nest(nfta::RULE_EXPRESSIONS, |w| write(&mut Expressions { writer: w, family }));
        });
    }

    /// Puts the last chain of each live table (`names`) behind its new chains. The kernel lists
    /// chains in the order of their creation.
    fn move_last_chains(&mut self) {
        let present = (self.family, self.table);
        for (family, table) in self.with_new_chains.clone() {
            let Some(chain) = names::last_chain(table, family) else { continue };
            (self.family, self.table) = (family, table);
            // Create the chain, so that there is one to delete.
            for message in [NEWCHAIN, DELCHAIN, NEWCHAIN] {
                self.command(message, |w| w.put_str(nfta::CHAIN_NAME, &chain));
            }
        }
        (self.family, self.table) = present;
    }

    /// Ends and sends the transaction, and waits for the kernel's reply. Fails with the first
    /// errno, and with the number of the refused message if one was refused.
    pub fn commit(&mut self, channel: &mut Channel) -> Result<(), (i32, Option<u32>)> {
        self.move_last_chains();
        let Self { writer, first, last, .. } = self;
        // The kernel answers the last command after the commit.
        writer.add_flags(NLM_F_ACK);
        writer.begin(BATCH_END, NLM_F_REQUEST, last.wrapping_add(1), &[0, 0, 0, SUBSYSTEM as u8]);
        writer.end();
        channel.drain();
        let failed = |error| (errno(&error), None);
        channel.send(writer.bytes()).map_err(failed)?;
        let mut result = Ok(());
        loop {
            let datagram = channel.receive().map_err(failed)?.ok_or((libc::EPROTO, None))?;
            for message in messages(datagram).filter(|message| message.sequence >= *first) {
                let Control::Answer(errno) = message.control() else { continue };
                if errno != 0 && result.is_ok() {
                    result = Err((errno, Some(message.sequence)));
                }
                // The first number stands for the whole transaction, the last for the commit.
                if message.sequence == *first || message.sequence == *last {
                    return result;
                }
            }
        }
    }
}

/// Writes an address as the key of a set's element.
pub(crate) fn put_key(writer: &mut Writer, address: IpAddr) {
    writer.nest(nfta::SET_ELEM_KEY, |w| match address {
        IpAddr::V4(v4) => w.put(nfta::DATA_VALUE, &v4.octets()),
        IpAddr::V6(v6) => w.put(nfta::DATA_VALUE, &v6.octets()),
    });
}

/// Writes a list of set elements that consist of a key alone.
pub fn put_elements(writer: &mut Writer, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    writer.nest(nfta::SET_ELEM_LIST_ELEMENTS, |w| {
        for key in keys {
            w.nest(nfta::LIST_ELEM, |w| {
                w.nest(nfta::SET_ELEM_KEY, |w| w.put(nfta::DATA_VALUE, key.as_ref()))
            });
        }
    });
}

/// The expressions of a rule, in the order of evaluation. A rule ends at the first that does not
/// match.
pub struct Expressions<'a> {
    pub writer: &'a mut Writer,
    /// The family of the table.
    pub family: u8,
}

impl Expressions<'_> {
    /// Adds an expression with its data.
    pub(crate) fn expression(&mut self, name: &str, data: impl FnOnce(&mut Writer)) -> &mut Self {
        self.writer.nest(nfta::LIST_ELEM, |w| {
            w.put_str(nfta::EXPR_NAME, name);
            w.nest(nfta::EXPR_DATA, data);
        });
        self
    }

    /// Adds an expression whose attributes are all numbers.
    pub fn numbers(&mut self, name: &str, data: &[(u16, u32)]) -> &mut Self {
        self.expression(name, |w| {
            for &(attribute, number) in data {
                w.put_be32(attribute, number);
            }
        })
    }

    /// Loads bytes of the header `base` into the register `REGISTER + register_offset`.
    pub fn load(&mut self, base: u32, offset: u32, length: u32, register_offset: u32) -> &mut Self {
        self.numbers(
            "payload",
            &[
                (nfta::PAYLOAD_DREG, REGISTER + register_offset),
                (nfta::PAYLOAD_BASE, base),
                (nfta::PAYLOAD_OFFSET, offset),
                (nfta::PAYLOAD_LEN, length),
            ],
        )
    }

    /// Loads a fact about the packet (`enum nft_meta_keys`).
    pub fn meta(&mut self, key: u32) -> &mut Self {
        self.numbers("meta", &[(nfta::META_DREG, REGISTER), (nfta::META_KEY, key)])
    }

    /// Loads a constant.
    pub(crate) fn constant(&mut self, value: &[u8]) -> &mut Self {
        self.expression("immediate", |w| {
            w.put_be32(nfta::IMMEDIATE_DREG, REGISTER);
            w.nest(nfta::IMMEDIATE_DATA, |w| w.put(nfta::DATA_VALUE, value));
        })
    }

    /// Continues if the register compares to the value as `operation` says, for example
    /// [`LESS_THAN`].
    pub fn compare(&mut self, operation: u32, value: &[u8]) -> &mut Self {
        self.expression("cmp", |w| {
            w.put_be32(nfta::CMP_SREG, REGISTER);
            w.put_be32(nfta::CMP_OP, operation);
            w.nest(nfta::CMP_DATA, |w| w.put(nfta::DATA_VALUE, value));
        })
    }

    /// Continues if the register has this value.
    pub fn equals(&mut self, value: &[u8]) -> &mut Self {
        self.compare(EQUAL, value)
    }

    /// Continues if the register has another value.
    pub(crate) fn differs(&mut self, value: &[u8]) -> &mut Self {
        self.compare(NOT_EQUAL, value)
    }

    /// Keeps the bits of `mask` and flips those of `flip`.
    pub(crate) fn bits(&mut self, mask: &[u8], flip: &[u8]) -> &mut Self {
        self.expression("bitwise", |w| {
            w.put_be32(nfta::BITWISE_SREG, REGISTER);
            w.put_be32(nfta::BITWISE_DREG, REGISTER);
            w.put_be32(nfta::BITWISE_LEN, u32::try_from(mask.len()).unwrap_or_default());
            for (attribute, value) in [(nfta::BITWISE_MASK, mask), (nfta::BITWISE_XOR, flip)] {
                w.nest(attribute, |w| w.put(nfta::DATA_VALUE, value));
            }
        })
    }

    /// Matches packets of a protocol above IP.
    pub(crate) fn protocol(&mut self, number: u8) -> &mut Self {
        self.meta(META_L4PROTO).equals(&[number])
    }

    /// Matches TCP packets, and loads those of their flags that are in `mask`.
    pub(crate) fn tcp_flags(&mut self, mask: u8) -> &mut Self {
        self.protocol(TCP).load(TRANSPORT, 13, 1, 0).bits(&[mask], &[0])
    }

    /// Matches the first packet of a TCP connection: SYN without ACK.
    pub(crate) fn opens_connection(&mut self) -> &mut Self {
        self.tcp_flags(SYN | ACK).equals(&[SYN])
    }

    /// Matches all TCP packets but the first of a connection.
    pub(crate) fn continues_connection(&mut self) -> &mut Self {
        self.tcp_flags(SYN | ACK).differs(&[SYN])
    }

    /// Matches RST without ACK, a kernel's reply to a packet of a connection that it does not know.
    pub(crate) fn resets_unknown_connection(&mut self) -> &mut Self {
        self.tcp_flags(RST | ACK).equals(&[RST])
    }

    /// Looks up the value in the register. The register keeps it.
    pub(crate) fn in_set(&mut self, set: &str) -> &mut Self {
        self.expression("lookup", |w| {
            w.put_str(nfta::LOOKUP_SET, set);
            w.put_be32(nfta::LOOKUP_SREG, REGISTER);
        })
    }

    /// Continues if the set lacks the value in the register.
    pub(crate) fn not_in_set(&mut self, set: &str) -> &mut Self {
        self.expression("lookup", |w| {
            w.put_str(nfta::LOOKUP_SET, set);
            w.put_be32(nfta::LOOKUP_SREG, REGISTER);
            w.put_be32(nfta::LOOKUP_FLAGS, 1); // NFT_LOOKUP_F_INV
        })
    }

    /// Counts the packet in a named counter.
    pub(crate) fn count_in(&mut self, counter: &str) -> &mut Self {
        self.expression("objref", |w| {
            w.put_be32(nfta::OBJREF_IMM_TYPE, COUNTER);
            w.put_str(nfta::OBJREF_IMM_NAME, counter);
        })
    }

    /// Ends the rule with nft's `accept`.
    pub(crate) fn accept(&mut self) {
        self.verdict(ACCEPT, None);
    }

    /// Ends the rule with nft's `drop`.
    pub(crate) fn drop_packet(&mut self) {
        self.verdict(DROP, None);
    }

    /// Ends the rule with nft's `return`.
    pub(crate) fn return_from_chain(&mut self) {
        self.verdict(RETURN, None);
    }

    /// Continues in another chain, and afterwards with the next rule of this one.
    pub(crate) fn jump(&mut self, chain: &str) {
        self.verdict(JUMP, Some(chain));
    }

    /// Continues in another chain, and does not return to this one.
    pub(crate) fn goto(&mut self, chain: &str) {
        self.verdict(GOTO, Some(chain));
    }

    /// Ends the rule with a verdict; `chain` is the one to go to.
    pub fn verdict(&mut self, code: u32, chain: Option<&str>) {
        self.expression("immediate", |w| {
            w.put_be32(nfta::IMMEDIATE_DREG, 0); // NFT_REG_VERDICT
            w.nest(nfta::IMMEDIATE_DATA, |w| {
                w.nest(nfta::DATA_VERDICT, |w| {
                    w.put_be32(nfta::VERDICT_CODE, code);
                    if let Some(chain) = chain {
                        w.put_str(nfta::VERDICT_CHAIN, chain);
                    }
                });
            });
        });
    }
}
