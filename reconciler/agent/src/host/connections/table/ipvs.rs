//! The rules that hide copies from IPVS on the host that sends them.
//!
//! A copy passes the output hook, where IPVS balances the connections of the host's own programs.
//! It would take each new connection that `spread` gives to another node. IPVS has no exception for
//! marks, so a copy has another destination while it passes. Its route is chosen by then, and its
//! checksums are right again afterwards.

use std::path::Path;

use super::{COPY_MARK, ConnectionTable, Content};
use crate::host::nftables::messages::{META_MARK, NETWORK, REGISTER};
use crate::host::nftables::nfta;

const OUTPUT: u32 = libc::NF_INET_LOCAL_OUT.cast_unsigned();
/// Names and priorities. IPVS takes requests at -98 (net/netfilter/ipvs/ip_vs_core.c).
const CHAINS: [(&str, i32); 2] = [("before-ipvs", -99), ("after-ipvs", -97)];
/// Each chain flips these bits at the start of the destination address.
const FLIPPED_BITS: [u8; 2] = [0xf0, 0];

/// Whether the kernel has IPVS. Without it, no outgoing packet should pay for two more chains.
pub(crate) fn is_loaded() -> bool {
    Path::new("/proc/thread-self/net/ip_vs").exists()
}

impl ConnectionTable {
    pub(super) fn bypass_ipvs(&mut self, content: &Content) {
        if !content.bypasses_ipvs || !self.rewrites {
            return;
        }
        let offset = self.family().destination;
        let length = FLIPPED_BITS.len() as u32;
        for (chain, priority) in CHAINS {
            self.batch.base_chain(chain, OUTPUT, priority, None);
            self.batch.rule(chain, |e| {
                e.meta(META_MARK).equals(&COPY_MARK.to_ne_bytes());
                e.load(NETWORK, offset, length, 0).bits(&[0xff; 2], &FLIPPED_BITS);
                e.expression("payload", |w| {
                    w.put_be32(nfta::PAYLOAD_BASE, NETWORK);
                    w.put_be32(nfta::PAYLOAD_OFFSET, offset);
                    w.put_be32(nfta::PAYLOAD_LEN, length);
                    w.put_be32(nfta::PAYLOAD_SREG, REGISTER);
                });
            });
        }
    }
}
