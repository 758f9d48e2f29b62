//! The sets and rules by which the kernel knows whether a lease lasts.
//!
//! A lease has an absolute end on the wall clock (`meta time`), and a timeout that bounds it if
//! that clock is set back. It has one of two forms:
//!
//! - **Slots.** One set has the lease's [slots](super::slots), and another one its timer: a single
//!   element that expires. Frames on `lo` add slots and restart the timer, but only while the lease
//!   lasts. So only a transaction can begin a lease, and no frame can reopen one.
//! - **An interval** [0, end) with a timeout, on kernels without egress hooks. Each renewal is a
//!   transaction.
//!
//! In both forms, emptying the set with the lease's name ends the lease. The next daemon relies on
//! that when it takes the table over.

use std::time::Duration;

use super::slots::{ETHER_TYPE, MAX_STEPS, SLOTS_AT, SLOTS_PER_FRAME, STEPS_AT, Slots, TOKEN_AT};
use super::{Batch, NETDEV_EGRESS, Step};
use crate::host::netlink::tlv::Writer;
use crate::host::nftables::messages::{
    DELSETELEM, Expressions, META_MARK, NEWSETELEM, REGISTER, SET_TIMEOUT, Set,
};
use crate::host::nftables::nfta;
use crate::system::clock::{self, LeaseEnd};

/// The key of a timer's only element.
pub(crate) const TIMER_KEY: [u8; 4] = [0; 4];

/// The chain on the egress hook of `lo`.
const RENEWALS: &str = "renewals";

/// How often the kernel frees expired slots. With its default of a second, the hash table would
/// grow and shrink all the time. Kernels without commit 7ffc7481153b mishandle a resize during a
/// large collection.
const GC_INTERVAL_MS: u32 = 200;

// Numbers of nft's types. They only tell nft how to print and load a set.
const TYPE_MARK: u32 = 19;
const TYPE_TIME: u32 = 43;
/// NFT_META_TIME_NS.
const META_TIME: u32 = 30;
/// NFT_SET_INTERVAL.
const SET_INTERVAL: u32 = 0x4;
/// NFT_SET_EVAL: rules may add elements.
const SET_DYNAMIC: u32 = 0x20;
/// NFT_DYNSET_OP_UPDATE: adds an element, or restarts its timeout.
const UPDATE: u32 = 1;

/// User data that tells nft that a set's keys are in the host's byte order.
const HOST_ORDER_UDATA: &[u8] = &[0, 4, 1, 0, 0, 0];
/// User data that nft stores for `typeof meta time`: the byte order, and NFTNL_UDATA_SET_TYPEOF.
const TIME_UDATA: &[u8] = &[0, 4, 1, 0, 0, 0, 3, 14, 0, 4, 9, 0, 0, 0, 1, 6, 0, 4, 30, 0, 0, 0];

/// One lease, as rules refer to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    /// The name of the lease, and of the set with its timer or its interval.
    pub name: &'static str,
    /// The name of the set with its slots.
    pub slot_set: &'static str,
    /// None if the lease is an interval.
    pub slots: Option<Slots>,
}

impl Lease {
    /// The quorum's lease and the self-granted one, as intervals.
    pub(crate) const INTERVALS: [Self; 2] = [
        Self { name: "lease", slot_set: "lease-slots", slots: None },
        Self { name: "alone", slot_set: "alone-slots", slots: None },
    ];
}

/// The timeout for a lease with this much time left. Timeouts count ticks and may end two ticks
/// early.
fn timeout_for(remaining: Duration) -> Duration {
    remaining + clock::tick() * 2
}

fn put_millis(writer: &mut Writer, attribute: u16, duration: Duration) {
    let millis = u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    writer.put(attribute, &millis.to_be_bytes());
}

fn put_element(writer: &mut Writer, key: &[u8], rest: impl FnOnce(&mut Writer)) {
    writer.nest(nfta::LIST_ELEM, |w| {
        w.nest(nfta::SET_ELEM_KEY, |w| w.put(nfta::DATA_VALUE, key));
        rest(w);
    });
}

impl Batch {
    /// Adds the empty sets of both leases to the present table, and the chain on `lo` if frames
    /// renew them.
    pub(super) fn lease_skeleton(&mut self) {
        for lease in self.leases {
            if lease.slots.is_some() {
                self.set(lease.name, SET_DYNAMIC | SET_TIMEOUT, (TYPE_MARK, 4), HOST_ORDER_UDATA);
                let slots = Set {
                    name: lease.slot_set,
                    flags: SET_DYNAMIC | SET_TIMEOUT,
                    key: (TYPE_TIME, 8),
                    user_data: TIME_UDATA,
                    ..Set::default()
                };
                self.for_step(Step::Set)
                    .set_with(&slots, |w| w.put_be32(nfta::SET_GC_INTERVAL, GC_INTERVAL_MS));
            } else {
                self.set(lease.name, SET_INTERVAL | SET_TIMEOUT, (TYPE_TIME, 8), TIME_UDATA);
            }
        }
        if self.leases.iter().any(|lease| lease.slots.is_some()) {
            // The earliest priority puts the chain before those of the host's firewall.
            self.for_step(Step::Renewal).base_chain(RENEWALS, NETDEV_EGRESS, i32::MIN, Some("lo"));
        }
        for lease in self.leases {
            let Some(slots) = lease.slots else { continue };
            let chain = renewal_chain(lease);
            self.chain(&chain);
            self.for_step(Step::Renewal).rule(RENEWALS, |e| {
                e.ether_type(ETHER_TYPE).frame(TOKEN_AT, 16).equals(slots.token()).goto(&chain);
            });
        }
    }

    /// Writes the rules for frames that have a lease's token. They drop each frame, so that no
    /// capture shows the token.
    pub(super) fn renewal_rules(&mut self, lease: Lease) {
        let Some(slots) = lease.slots else { return };
        let chain = renewal_chain(lease);
        self.chain(&chain);
        self.for_step(Step::Renewal)
            .rule(&chain, |e| e.within(lease).add_slots_of_frame(lease.slot_set, slots));
        // A timeout is a constant of its rule, so the frame chooses among many rules.
        for steps in 1..=MAX_STEPS {
            let timeout = timeout_for(slots.step() * u32::from(steps));
            self.for_step(Step::Renewal).rule(&chain, |e| {
                e.frame(STEPS_AT, 1).equals(&[steps]).within(lease);
                e.timer_key().update_element(lease.name, REGISTER, timeout).drop_packet();
            });
        }
        self.rule(&chain, |e| e.drop_packet());
    }

    /// Replaces the end of a lease in each table. Without an end, the lease is over.
    pub(crate) fn write_lease(&mut self, lease: Lease, end: Option<LeaseEnd>) {
        self.in_each_table(|batch| {
            batch.empty_lease_set(lease.name);
            if lease.slots.is_some() {
                batch.empty_lease_set(lease.slot_set);
            }
            match (end, lease.slots) {
                (Some(end), Some(slots)) => batch.add_slots(lease, slots, end),
                (Some(end), None) => batch.add_interval(lease, end),
                (None, _) => {}
            }
        });
    }

    pub(super) fn empty_lease_set(&mut self, set: &str) {
        self.for_step(Step::Lease).command(DELSETELEM, |w| w.put_str(nfta::SET_ELEM_LIST_SET, set));
    }

    fn add_slots(&mut self, lease: Lease, slots: Slots, end: LeaseEnd) {
        let starts = slots.until(end);
        if starts.is_empty() {
            return;
        }
        self.add_lease_elements(lease.slot_set, |w| {
            for start in starts {
                put_element(w, &start.to_ne_bytes(), |w| {
                    put_millis(w, nfta::SET_ELEM_TIMEOUT, slots.lifetime())
                });
            }
        });
        self.add_lease_elements(lease.name, |w| {
            put_element(w, &TIMER_KEY, |w| {
                // The expiration ends the timer. The timeout is longer, because the kernel would
                // refuse a saved ruleset in which a frame has moved the expiration beyond the
                // timeout.
                put_millis(w, nfta::SET_ELEM_TIMEOUT, slots.lifetime());
                put_millis(
                    w,
                    nfta::SET_ELEM_EXPIRATION,
                    timeout_for(end.remaining).min(slots.lifetime()),
                );
            });
        });
    }

    fn add_interval(&mut self, lease: Lease, end: LeaseEnd) {
        self.add_lease_elements(lease.name, |w| {
            put_element(w, &[0; 8], |w| {
                put_millis(w, nfta::SET_ELEM_TIMEOUT, timeout_for(end.remaining))
            });
            // NFT_SET_ELEM_INTERVAL_END. The kernel refuses a timeout on this element.
            put_element(w, &end.realtime_ns.to_be_bytes(), |w| w.put_be32(nfta::SET_ELEM_FLAGS, 1));
        });
    }

    fn add_lease_elements(&mut self, set: &str, elements: impl FnOnce(&mut Writer)) {
        self.for_step(Step::Lease).command(NEWSETELEM, |w| {
            w.put_str(nfta::SET_ELEM_LIST_SET, set);
            w.nest(nfta::SET_ELEM_LIST_ELEMENTS, elements);
        });
    }
}

fn renewal_chain(lease: Lease) -> String {
    format!("renew-{}", lease.name)
}

impl Expressions<'_> {
    /// Continues while the lease lasts.
    pub(super) fn within(&mut self, lease: Lease) -> &mut Self {
        self.meta(META_TIME);
        if let Some(slots) = lease.slots {
            self.bits(&slots.mask().to_ne_bytes(), &[0; 8]).in_set(lease.slot_set);
            return self.timer_key().in_set(lease.name);
        }
        // The kernel compares intervals byte by byte, so the time needs network byte order
        // (NFT_BYTEORDER_HTON).
        let to_network_order = [
            (nfta::BYTEORDER_SREG, REGISTER),
            (nfta::BYTEORDER_DREG, REGISTER),
            (nfta::BYTEORDER_OP, 1),
            (nfta::BYTEORDER_LEN, 8),
            (nfta::BYTEORDER_SIZE, 8),
        ];
        self.numbers("byteorder", &to_network_order).in_set(lease.name)
    }

    /// Loads [`TIMER_KEY`] as `meta mark & 0`, because nft's language cannot look up a constant.
    fn timer_key(&mut self) -> &mut Self {
        self.meta(META_MARK).bits(&[0; 4], &TIMER_KEY)
    }

    /// Adds each slot that the frame names to a set.
    ///
    /// nft 1.1 refuses a saved ruleset in which bytes of a frame go into a set of times, and the
    /// host would boot without its firewall. So the key's register first gets the time, and each
    /// slot overwrites it by a load that begins one register earlier. nft does not follow such
    /// loads: it prints `update @SET { meta time }`, which it can load.
    fn add_slots_of_frame(&mut self, set: &str, slots: Slots) {
        let key = REGISTER + 1;
        self.numbers("meta", &[(nfta::META_DREG, key), (nfta::META_KEY, META_TIME)]);
        for index in 0..SLOTS_PER_FRAME {
            let slot_at = SLOTS_AT + 8 * index;
            self.frame(slot_at - 4, 4 + 8).update_element(set, key, slots.lifetime());
        }
    }

    /// Adds the value in a register to a set, or restarts its timeout. The rule ends here if the
    /// kernel cannot.
    fn update_element(&mut self, set: &str, register: u32, timeout: Duration) -> &mut Self {
        self.expression("dynset", |w| {
            w.put_str(nfta::DYNSET_SET_NAME, set);
            w.put_be32(nfta::DYNSET_OP, UPDATE);
            w.put_be32(nfta::DYNSET_SREG_KEY, register);
            put_millis(w, nfta::DYNSET_TIMEOUT, timeout);
        })
    }
}
