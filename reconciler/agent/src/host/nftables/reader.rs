//! Reads an nftables table back from the kernel: the number of rules in each chain, and the
//! elements of its sets.
//!
//! Reading takes no lock that the renewal of a lease needs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::messages::{
    GETOBJ, GETRULE, GETSETELEM, GETTABLE, NEWRULE, Transaction, message_type, put_elements,
};
use super::nfta;
use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_DUMP, Writer, address, attribute, attributes, messages, text,
};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// NFT_TABLE_F_DORMANT: no packet passes the table's chains.
const DORMANT: u8 = 1;
/// NFT_TABLE_F_OWNER: only one socket can change the table.
const OWNER: u8 = 2;

/// The number of rules by family and chain.
pub(crate) type Rules = BTreeMap<(u8, String), usize>;

fn count_rule(rules: &mut Rules, body: &[u8]) {
    let chain = body.get(4..).and_then(|rest| attribute(rest, nfta::RULE_CHAIN)).and_then(text);
    if let (Some(family), Some(chain)) = (body.first(), chain) {
        *rules.entry((*family, chain.to_owned())).or_default() += 1;
    }
}

/// The rules that a transaction adds.
pub(crate) fn rules_of(transaction: &Transaction) -> Rules {
    let mut rules = Rules::new();
    for message in messages(transaction.writer.bytes()) {
        if message.kind == message_type(NEWRULE) {
            count_rule(&mut rules, message.body);
        }
    }
    rules
}

/// Reads a table of one family. A table that does not exist is empty.
#[derive(Debug)]
pub struct Reader<'a> {
    /// A socket of nfnetlink.
    pub channel: &'a mut Channel,
    /// The table's family.
    pub family: u8,
    /// The table's name.
    pub table: &'a str,
}

impl Reader<'_> {
    /// The rules that packets pass. A dormant table has none.
    pub(crate) fn rules(&mut self) -> io::Result<Rules> {
        let mut rules = Rules::new();
        if self.flags()?.is_some_and(|flags| flags & DORMANT == 0) {
            self.ask(GETRULE, NLM_F_DUMP, None, |body| count_rule(&mut rules, body))?;
        }
        Ok(rules)
    }

    /// Whether the kernel refuses changes by other programs.
    pub(crate) fn is_owned(&mut self) -> io::Result<bool> {
        Ok(self.flags()?.is_some_and(|flags| flags & OWNER != 0))
    }

    /// The lowest byte of the table's flags, if it exists.
    fn flags(&mut self) -> io::Result<Option<u8>> {
        let mut flags = None;
        self.ask(GETTABLE, NLM_F_ACK, None, |body| {
            flags =
                attribute(attributes_of(body), nfta::TABLE_FLAGS).and_then(<[u8]>::last).copied();
        })?;
        Ok(flags)
    }

    /// The packets that each counter in the rules has counted, in the order of the rules.
    pub(crate) fn counters(&mut self) -> io::Result<Vec<u64>> {
        let mut counters = Vec::new();
        self.ask(GETRULE, NLM_F_DUMP, None, |body| {
            let expressions =
                attribute(attributes_of(body), nfta::RULE_EXPRESSIONS).unwrap_or_default();
            counters.extend(
                attributes(expressions).filter_map(|(_, expression)| counted_packets(expression)),
            );
        })?;
        Ok(counters)
    }

    /// The packets that each named counter has counted.
    pub(crate) fn named_counters(&mut self) -> io::Result<BTreeMap<String, u64>> {
        let mut counters = BTreeMap::new();
        self.ask(GETOBJ, NLM_F_DUMP, None, |body| {
            let object = attributes_of(body);
            if let Some(name) = attribute(object, nfta::OBJ_NAME).and_then(text)
                && let Some(packets) = attribute(object, nfta::OBJ_DATA).and_then(packets_of)
            {
                counters.insert(name.to_owned(), packets);
            }
        })?;
        Ok(counters)
    }

    /// The addresses in a set.
    pub fn vips(&mut self, set: &str) -> io::Result<BTreeSet<Vip>> {
        let mut vips = BTreeSet::new();
        self.ask(GETSETELEM, NLM_F_DUMP, Some(set), |body| {
            vips.extend(vips_in(attributes_of(body)))
        })?;
        Ok(vips)
    }

    /// Whether a set has all of these few keys. False if the kernel does not tell.
    pub(crate) fn has_keys(&mut self, set: &str, keys: &[impl AsRef<[u8]>]) -> bool {
        let elements = |writer: &mut Writer| put_elements(writer, keys);
        let mut found = 0;
        let asked = self.ask_with(GETSETELEM, NLM_F_ACK, Some(set), elements, |_| found += 1);
        asked.is_ok() && found == keys.len()
    }

    /// The MAC addresses in a set.
    pub fn macs(&mut self, set: &str) -> io::Result<BTreeSet<MacAddr>> {
        let mut macs = BTreeSet::new();
        self.ask(GETSETELEM, NLM_F_DUMP, Some(set), |body| {
            macs.extend(
                keys_in(attributes_of(body)).filter_map(|key| key.try_into().ok().map(MacAddr)),
            );
        })?;
        Ok(macs)
    }

    fn ask(
        &mut self,
        kind: u16,
        flags: u16,
        set: Option<&str>,
        each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        self.ask_with(kind, flags, set, |_| {}, each)
    }

    fn ask_with(
        &mut self,
        kind: u16,
        flags: u16,
        set: Option<&str>,
        more: impl FnOnce(&mut Writer),
        mut each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let request = |writer: &mut Writer| {
            writer.put_str(nfta::TABLE_NAME, self.table);
            if let Some(set) = set {
                writer.put_str(nfta::SET_ELEM_LIST_SET, set);
            }
            more(writer);
        };
        match self.channel.ask(
            message_type(kind),
            flags,
            &[self.family, 0, 0, 0],
            request,
            |reply| each(reply.body),
        ) {
            // Any transaction marks running dumps as interrupted, even one that changes nothing
            // that they list.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINTR)) => {
                Ok(())
            }
            other => other,
        }
    }
}

/// The number of packets in an expression, if it is a counter.
fn counted_packets(expression: &[u8]) -> Option<u64> {
    if attribute(expression, nfta::EXPR_NAME).and_then(text) != Some("counter") {
        return None;
    }
    packets_of(attribute(expression, nfta::EXPR_DATA)?)
}

fn packets_of(counter: &[u8]) -> Option<u64> {
    let packets = attribute(counter, nfta::COUNTER_PACKETS)?;
    Some(u64::from_be_bytes(packets.try_into().ok()?))
}

/// A message without its fixed part.
fn attributes_of(body: &[u8]) -> &[u8] {
    body.get(4..).unwrap_or_default()
}

/// The keys in the attributes of a message about a set's elements.
fn keys_in(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    let elements = attributes(attribute(message, nfta::SET_ELEM_LIST_ELEMENTS).unwrap_or_default());
    elements.filter_map(|(_, element)| {
        attribute(attribute(element, nfta::SET_ELEM_KEY)?, nfta::DATA_VALUE)
    })
}

/// The VIPs in the attributes of a message about a set's elements.
pub(crate) fn vips_in(message: &[u8]) -> impl Iterator<Item = Vip> {
    keys_in(message).filter_map(|key| Vip::new(address(key)?).ok())
}
