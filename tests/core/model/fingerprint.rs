//! A hash of the cluster's state that covers everything that can make a difference later, and
//! nothing else.
//!
//! In: any value that serializes. Out: a hash. An instant counts by its age, up to an age that no
//! rule distinguishes any more, and a counter by its position among those that a node can still
//! mention. A cluster at rest therefore returns to the same state with each heartbeat, and the
//! search ends by itself. Not here: the states (`cluster`).

use std::fmt::{self, Display};
use std::hash::{Hash, Hasher};

use ahash::AHasher;
use rendezvip_lease::PeerReport;
use rendezvip_types::time::Instant;
use serde::ser::{self, Serialize};

use super::cluster::{NODES, index};

/// The times that a model's nodes can tell apart.
pub(crate) trait Ages {
    /// The age in microseconds up to which the instants in a field differ from older ones.
    fn oldest(&self, field: &str) -> u64;

    /// Whether all states have the same durations.
    fn has_fixed_times(&self) -> bool;
}

/// A datagram on its way.
pub(crate) struct OnItsWay<'a, T> {
    pub from: usize,
    pub to: usize,
    pub counter: u64,
    pub reports: &'a [PeerReport],
    /// A structure named `Outgoing`, with the `counter`.
    pub outgoing: &'a T,
}

/// Counters of each node that some node can still mention, ascending.
pub(crate) type Mentioned = [Vec<u64>; NODES];

/// Walks values and hashes them.
pub struct Walk<'a> {
    /// Stateright tells states apart by the same function. It is quick for many small values.
    hasher: AHasher,
    now: Instant,
    ages: &'a dyn Ages,
    mentioned: Mentioned,
    /// The first walk only looks for counters.
    gathers: bool,
    /// The node whose state this is.
    me: usize,
    /// Sender and receiver, if this is a datagram on its way.
    on_its_way: Option<(usize, usize)>,
    /// The node that the counters in the current value belong to.
    of: usize,
    /// The last name: the key in a map whose value comes next.
    last: usize,
    /// Whether a node can still mention the last counter in the log of sent datagrams.
    is_mentioned: bool,
    oldest: u64,
    mode: Mode,
}

/// The treatment of the next value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Hash the value.
    All,
    /// Hash only the keys of a map.
    Keys,
    /// The value is an instant.
    Instant,
    /// The value is the optional end of a wait. No wait is the same as one that has ended.
    Wait,
    /// The value is a counter of node `of`.
    Counter,
    /// Counters of node `me` with the time at which each was sent, as long as a node can mention
    /// it.
    Sent,
    /// The value is the time of a counter that no node can mention.
    Nothing,
}

/// The hash of a cluster's protocols, of the datagrams on their way, and of what `all_else` adds.
pub(crate) fn fingerprint(
    now: Instant,
    ages: &dyn Ages,
    protocols: &[Option<&impl Serialize>; NODES],
    on_their_way: &[OnItsWay<'_, impl Serialize>],
    all_else: impl FnOnce(&mut AHasher, &dyn Fn(Instant) -> i64),
) -> u64 {
    let hasher = AHasher::default();
    let (mentioned, mode) = (Mentioned::default(), Mode::All);
    let mut walk = Walk {
        hasher,
        now,
        ages,
        mentioned,
        gathers: true,
        me: 0,
        on_its_way: None,
        of: 0,
        last: 0,
        is_mentioned: false,
        oldest: 0,
        mode,
    };
    for protocol in protocols.iter().flatten() {
        protocol.serialize(&mut walk).expect("walking does not fail");
    }
    for datagram in on_their_way {
        walk.mentioned[datagram.from].push(datagram.counter);
        for report in datagram.reports {
            walk.mentioned[index(report.name.as_str())].push(report.counter);
        }
    }
    for mentioned in &mut walk.mentioned {
        mentioned.sort_unstable();
        mentioned.dedup();
    }
    walk.gathers = false;
    for (node, protocol) in protocols.iter().enumerate() {
        walk.me = node;
        walk.put(protocol.is_some());
        if let Some(protocol) = protocol {
            protocol.serialize(&mut walk).expect("walking does not fail");
        }
    }
    walk.put(on_their_way.len());
    for datagram in on_their_way {
        walk.on_its_way = Some((datagram.from, datagram.to));
        walk.put((datagram.from, datagram.to));
        datagram.outgoing.serialize(&mut walk).expect("walking does not fail");
    }
    let longest = ages.oldest("") as i64;
    all_else(&mut walk.hasher, &|at| {
        (now.as_micros() as i64).wrapping_sub(at.as_micros() as i64).min(longest)
    });
    walk.hasher.finish()
}

impl Walk<'_> {
    fn put(&mut self, value: impl Hash) {
        if self.gathers {
            return;
        }
        value.hash(&mut self.hasher);
    }

    fn instant(&mut self, at: u64) {
        if at == u64::MAX {
            return i64::MAX.hash(&mut self.hasher);
        }
        if self.gathers {
            return;
        }
        let age = self.now.as_micros() as i64 - at as i64;
        age.min(self.oldest as i64).hash(&mut self.hasher);
    }

    /// The position of a counter of `of`, if a node can still mention it.
    fn place(&self, of: usize, counter: u64) -> Option<usize> {
        self.mentioned[of].binary_search(&counter).ok()
    }

    /// Chooses the mode for a field. False if the field follows from others or is never read.
    fn enter(&mut self, name: &'static str, key: &'static str) -> bool {
        if self.gathers {
            return matches!(
                (name, key),
                ("Protocol", "knowledge")
                    | ("Knowledge", "agreement")
                    | ("Agreement", "acks")
                    | ("Acks", "peers")
                    | ("Peer", "counter")
            );
        }
        self.oldest = self.ages.oldest(key);
        match (name, key) {
            // The same for all states, or only counted.
            ("Agreement", "me" | "times" | "without")
            | ("Knowledge", "timing" | "tuning")
            | ("Sender", "record") => false,
            ("Protocol", "lapses")
            | ("Loaded", "declared")
            | ("Voters", "declared" | "forming")
            | ("Bodies", "empty_eligibility") => false,
            // No node serves alone in this model.
            ("Protocol", "isolation") | ("Sender", "gossip") => false,
            // Its heartbeat is declared and it has no patience, so these decide nothing.
            ("Protocol", "tuner")
            | ("Peer", "echoed_at")
            | ("Link", "round_trips")
            | ("Notes", "serving_at") => false,
            // Its digest stands beside it; and the next counter is above all others.
            ("Offer", "body") | ("SentLog", "counter") => false,
            // The lease is the same for any time of a push, and no disk keeps the serial number.
            ("Branch", "push" | "saved") => false,
            ("Notes", "record") | ("Heartbeat", "record_version") => false,
            _ => true,
        }
    }
}

/// Nothing here fails, but the trait requires an error.
#[derive(Debug)]
pub struct Never;

impl Display for Never {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("never")
    }
}

impl std::error::Error for Never {}

impl ser::Error for Never {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

/// The fields of one structure.
pub struct Fields<'w, 'a> {
    walk: &'w mut Walk<'a>,
    name: &'static str,
}

macro_rules! plain {
    ($($name:ident: $type:ty),*) => { $(fn $name(self, value: $type) -> Result<(), Never> { self.put(value); Ok(()) })* };
}

impl<'w, 'a> ser::Serializer for &'w mut Walk<'a> {
    type Ok = ();
    type Error = Never;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'w, 'a>;
    type SerializeStructVariant = Fields<'w, 'a>;

    plain! {
        serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_char: char,
        serialize_bytes: &[u8]
    }

    fn serialize_u64(self, value: u64) -> Result<(), Never> {
        match self.mode {
            Mode::All | Mode::Keys | Mode::Wait => self.put(value),
            Mode::Instant => self.instant(value),
            Mode::Counter if self.gathers => self.mentioned[self.of].push(value),
            Mode::Counter => {
                let place = self.place(self.of, value);
                self.put(place);
            }
            Mode::Sent => {
                let place = self.place(self.me, value);
                self.put(place);
                self.is_mentioned = place.is_some();
                self.mode = if self.is_mentioned { Mode::Sent } else { Mode::Nothing };
            }
            Mode::Nothing => self.mode = Mode::Sent,
        }
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_f32(self, _: f32) -> Result<(), Never> {
        Err(Never)
    }

    fn serialize_f64(self, _: f64) -> Result<(), Never> {
        Err(Never)
    }

    fn serialize_str(self, text: &str) -> Result<(), Never> {
        self.last = index(text);
        self.put(text);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Never> {
        if self.mode == Mode::Wait {
            return self.serialize_some(&Instant::ZERO);
        }
        self.put(0u8);
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), Never> {
        self.put(1u8);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Never> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Never> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
    ) -> Result<(), Never> {
        self.put(index);
        Ok(())
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        let mode = self.mode;
        match (name, mode) {
            ("Instant", Mode::Nothing) => self.mode = Mode::Sent,
            ("Instant", _) => {
                self.mode = Mode::Instant;
                value.serialize(&mut *self)?;
                self.mode = mode;
            }
            _ => value.serialize(&mut *self)?,
        }
        Ok(())
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        self.put(index);
        value.serialize(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Never> {
        if self.mode != Mode::Sent {
            self.put(len);
        }
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Never> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Never> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self, Never> {
        self.put(index);
        Ok(self)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self, Never> {
        self.put(len);
        Ok(self)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'w, 'a>, Never> {
        if name == "Peer" {
            self.of = self.last;
        }
        Ok(Fields { walk: self, name })
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Fields<'w, 'a>, Never> {
        self.put(index);
        Ok(Fields { walk: self, name })
    }
}

macro_rules! elements {
    ($($trait:ident $method:ident),*) => { $(
        impl ser::$trait for &mut Walk<'_> {
            type Ok = ();
            type Error = Never;

            fn $method<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Never> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Never> {
                Ok(())
            }
        }
    )* };
}

elements!(
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field
);

impl ser::SerializeMap for &mut Walk<'_> {
    type Ok = ();
    type Error = Never;

    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> Result<(), Never> {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Never> {
        if self.mode == Mode::Keys {
            return Ok(());
        }
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Never> {
        Ok(())
    }
}

impl Fields<'_, '_> {
    fn field<T: ?Sized + Serialize>(&mut self, key: &'static str, value: &T) -> Result<(), Never> {
        let walk = &mut *self.walk;
        if self.name == "Duration" {
            if walk.ages.has_fixed_times() || (walk.mode == Mode::Sent && !walk.is_mentioned) {
                return Ok(());
            }
            let mode = std::mem::replace(&mut walk.mode, Mode::All);
            let walked = value.serialize(&mut *walk);
            walk.mode = mode;
            return walked;
        }
        if !walk.enter(self.name, key) {
            return Ok(());
        }
        walk.mode = match (self.name, key) {
            ("Peer", "counter") => Mode::Counter,
            ("Outgoing", "counter") => {
                walk.of = walk.on_its_way.expect("only datagrams on their way are walked").0;
                Mode::Counter
            }
            // A receiver reads what is reported of its counters once, on receipt.
            ("PeerReport", "counter") => match walk.on_its_way {
                Some((_, to)) if walk.last == to => {
                    walk.of = to;
                    Mode::Counter
                }
                _ => return Ok(()),
            },
            // Their digests are the keys.
            ("KnownViews", "by_name") | ("Bodies", "eligibilities") => Mode::Keys,
            ("SentLog", "sent") => Mode::Sent,
            ("AckStart", "after") | ("Branch", "next_at") => Mode::Wait,
            _ => Mode::All,
        };
        let walked = value.serialize(&mut *walk);
        walk.mode = Mode::All;
        walked
    }
}

impl ser::SerializeStruct for Fields<'_, '_> {
    type Ok = ();
    type Error = Never;

    fn serialize_field<T: ?Sized + Serialize>(
        &mut self,
        key: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        self.field(key, value)
    }

    fn end(self) -> Result<(), Never> {
        Ok(())
    }
}

impl ser::SerializeStructVariant for Fields<'_, '_> {
    type Ok = ();
    type Error = Never;

    fn serialize_field<T: ?Sized + Serialize>(
        &mut self,
        key: &'static str,
        value: &T,
    ) -> Result<(), Never> {
        self.field(key, value)
    }

    fn end(self) -> Result<(), Never> {
        Ok(())
    }
}
