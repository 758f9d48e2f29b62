//! Runs foca (SWIM) on the engine's clock, and turns its output into values.
//!
//! Times are counted in *hops*. A hop is the longest time that a message waits for the heartbeat
//! that carries it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::SeedableRng;
use foca::{
    AccumulatingRuntime, Config, Foca, Header, Member, NoCustomBroadcast, OwnedNotification,
    PostcardCodec, State, Timer,
};
use serde::{Deserialize, Serialize};

use crate::rumours;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::gossip::MAX_MESSAGE;

/// A list with this number of hosts accepts no further ones.
pub const MAX_HOSTS: usize = 512;

/// The wait for the reply to a direct probe, in hops: two round trips, and one hop to spare.
const REPLY_HOPS: u32 = 5;

/// The time between two probes, in hops: a direct probe, and an indirect one that takes twice as
/// long.
pub(super) const PROBE_HOPS: u32 = 3 * REPLY_HOPS;

/// The time in which a host must refute a suspicion, in hops.
const SUSPECT_HOPS: u32 = 4 * PROBE_HOPS;

/// How long a dead host stays in the list, in hops. That is two minutes by default.
const RETENTION_HOPS: u32 = 1_200;

/// The time between two rounds of gossip while there is news, in hops.
const NEWS_HOPS: u32 = 3;

/// The shortest time between two new identities of this host, in hops.
const RENEWAL_HOPS: u32 = 5;

/// The facts that a host gossips about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Facts {
    pub epoch: u64,
    pub address: SocketAddr,
    pub is_blank: bool,
    pub has_lease: bool,
}

/// A host as foca identifies it. foca spreads identities to all hosts, so a host takes a new one
/// when its facts change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub name: NodeName,
    renewals: u64,
    pub facts: Facts,
}

impl foca::Identity for Identity {
    type Addr = NodeName;

    /// `None`, because [`Swim::tick`] renews identities at a limited rate.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> NodeName {
        self.name.clone()
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.facts.epoch, self.renewals) > (other.facts.epoch, other.renewals)
    }
}

/// A message of foca with its recipient.
#[derive(Debug)]
pub struct Letter {
    /// The recipient.
    pub to: NodeName,
    /// The recipient's gossip address.
    pub address: SocketAddr,
    /// The message.
    pub message: Vec<u8>,
}

type List = Foca<Identity, PostcardCodec, ChaCha8Rng, NoCustomBroadcast>;
type Runtime = AccumulatingRuntime<Identity>;

/// The epoch in the address of a greeting. No daemon has it.
const UNKNOWN_EPOCH: u64 = 0;

pub(super) struct Swim {
    foca: List,
    /// The longest time that a message waits for a heartbeat.
    hop: Duration,
    /// foca's timers, by deadline and sequence number.
    timers: BTreeMap<(Instant, u64), Timer<Identity>>,
    timers_armed: u64,
    /// The suspicions of [`Self::suspect`] with their ends. foca ends only those of its own probes,
    /// which reach one host at a time.
    suspicions: BTreeMap<NodeName, (Instant, Member<Identity>)>,
    /// Another host has declared this identity dead.
    is_defunct: bool,
    next_renewal: Instant,
    has_news: bool,
    outbox: Vec<Letter>,
}

impl std::fmt::Debug for Swim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Swim").field("me", self.me()).finish_non_exhaustive()
    }
}

fn new_list(me: Identity, hop: Duration) -> List {
    let mut config = Config::new_lan(NonZeroU32::new(128).expect("not zero"));
    config.probe_rtt = hop * REPLY_HOPS;
    config.probe_period = hop * PROBE_HOPS;
    config.suspect_to_down_after = hop * SUSPECT_HOPS;
    config.remove_down_after = Some(hop * RETENTION_HOPS);
    config.max_packet_size = NonZeroUsize::new(MAX_MESSAGE).expect("not zero");
    // `discovery` greets the absent hosts that it expects.
    config.periodic_announce_to_down_members = None;
    if let Some(news) = &mut config.periodic_gossip {
        news.frequency = hop * NEWS_HOPS;
    }
    let seed = Digest::of(format!("hosts of {}@{}", me.name, me.facts.epoch).as_bytes());
    Foca::new(me, config, ChaCha8Rng::from_seed(seed.0), PostcardCodec)
}

impl Swim {
    pub(super) fn new(name: NodeName, facts: Facts, hop: Duration) -> Self {
        Self {
            foca: new_list(Identity { name, renewals: 0, facts }, hop),
            hop,
            timers: BTreeMap::new(),
            timers_armed: 0,
            suspicions: BTreeMap::new(),
            is_defunct: false,
            next_renewal: Instant::ZERO,
            has_news: true,
            outbox: Vec::new(),
        }
    }

    pub(crate) const fn me(&self) -> &Identity {
        self.foca.identity()
    }

    /// The other hosts that are alive or merely suspected.
    pub(crate) fn live(&self) -> impl Iterator<Item = &Identity> {
        self.foca.iter_members().map(Member::id)
    }

    /// The other hosts that are alive and not suspected.
    pub(crate) fn unsuspected(&self) -> impl Iterator<Item = &Identity> {
        self.foca.iter_members().filter(|member| member.state() == State::Alive).map(Member::id)
    }

    /// Handles a message. Returns the sender's epoch if the message shows that it knows this host.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        from: &NodeName,
        mut message: &[u8],
    ) -> Option<u64> {
        let (header, news) = postcard::take_from_bytes::<Header<Identity>>(message).ok()?;
        // Two defunct hosts would tell each other so without end.
        if self.is_defunct || header.src.name != *from || header.dst.name != self.me().name {
            return None;
        }
        if self.foca.iter_membership_state().len() >= MAX_HOSTS {
            // The list is full. Drop messages of unknown hosts, and cut off the news in the others,
            // because it could add hosts.
            self.foca.iter_membership_state().find(|member| member.id().name == *from)?;
            message = &message[..message.len() - news.len()];
        }
        let knows_me = header.dst == *self.me();
        if !knows_me && header.message != foca::Message::Announce {
            // foca ignores messages to an earlier identity, so the sender would suspect this host.
            self.call(now, |foca, runtime| foca.announce(header.src, runtime));
            return None;
        }
        self.call(now, |foca, runtime| rumours::receive(foca, message, runtime));
        knows_me.then_some(header.src.facts.epoch)
    }

    /// Introduces this host to another one, which replies with the hosts that it knows.
    pub(crate) fn greet(&mut self, now: Instant, name: NodeName, address: SocketAddr) {
        let facts = Facts { epoch: UNKNOWN_EPOCH, address, is_blank: false, has_lease: false };
        let to = Identity { name, renewals: 0, facts };
        self.call(now, |foca, runtime| foca.announce(to, runtime));
    }

    /// Spreads a suspicion, which the host refutes if it runs.
    pub(crate) fn suspect(&mut self, now: Instant, name: &NodeName) {
        let Some(known) = self.foca.iter_members().find(|it| it.id().name == *name) else { return };
        // foca spreads a repeated suspicion only with a higher number.
        let is_repeated = known.state() == State::Suspect;
        let number = known.incarnation().saturating_add(is_repeated.into());
        let suspicion = Member::new(known.id().clone(), number, State::Suspect);
        self.suspicions.insert(name.clone(), (now + self.hop * SUSPECT_HOPS, suspicion.clone()));
        self.call(now, |foca, runtime| {
            foca.apply_many([suspicion].into_iter(), rumours::PASS_ON, runtime)
        });
    }

    /// Declares the hosts dead that have not refuted a suspicion in time.
    fn end_suspicions(&mut self, now: Instant) {
        for (name, (end, suspicion)) in std::mem::take(&mut self.suspicions) {
            if now < end {
                self.suspicions.insert(name, (end, suspicion));
            } else if self.foca.iter_members().any(|it| {
                it.id() == suspicion.id()
                    && it.state() == State::Suspect
                    && it.incarnation() <= suspicion.incarnation()
            }) {
                let verdict =
                    Member::new(suspicion.id().clone(), suspicion.incarnation(), State::Down);
                self.call(now, |foca, runtime| {
                    foca.apply_many([verdict].into_iter(), rumours::PASS_ON, runtime)
                });
            }
        }
    }

    /// Follows this host's facts and the pace of heartbeats, and handles the timers that are due.
    pub(super) fn tick(&mut self, now: Instant, facts: Facts, hop: Duration) {
        let is_outdated = self.is_defunct || facts != self.me().facts || hop != self.hop;
        if is_outdated && now >= self.next_renewal {
            self.renew(now, facts, hop);
        }
        self.end_suspicions(now);
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            let timer = entry.remove();
            self.call(now, |foca, runtime| foca.handle_timer(timer, runtime));
        }
    }

    fn renew(&mut self, now: Instant, facts: Facts, hop: Duration) {
        let me = Identity { name: self.me().name.clone(), renewals: self.me().renewals + 1, facts };
        let members: Vec<_> = self.foca.iter_membership_state().cloned().collect();
        self.is_defunct = false;
        self.has_news = true;
        self.next_renewal = now + hop * RENEWAL_HOPS;
        // A running foca cannot change its times, and would report its earlier identity as dead.
        self.foca = new_list(me, hop);
        self.hop = hop;
        // The dead keep the time at which they are forgotten.
        self.timers.retain(|_, timer| matches!(timer, Timer::RemoveDown(_)));
        self.call(now, |foca, runtime| {
            foca.apply_many(members.into_iter(), rumours::KEEP_QUIET, runtime)
        });
        self.call(now, |foca, runtime| foca.gossip(runtime));
    }

    /// Whether [`Self::live`] or [`Self::me`] has changed since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    pub(crate) fn take_letters(&mut self) -> Vec<Letter> {
        std::mem::take(&mut self.outbox)
    }

    /// Calls foca. A message that foca refuses counts as lost.
    fn call(
        &mut self,
        now: Instant,
        call: impl FnOnce(&mut List, &mut Runtime) -> Result<(), foca::Error>,
    ) {
        use OwnedNotification::{Defunct, MemberDown, MemberUp, Rename};
        let mut runtime = Runtime::new();
        let _ = call(&mut self.foca, &mut runtime);
        while let Some(notice) = runtime.to_notify() {
            self.is_defunct |= matches!(notice, Defunct);
            self.has_news |= matches!(notice, MemberUp(_) | MemberDown(_) | Rename(..));
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.timers_armed += 1;
            self.timers.insert((now + after, self.timers_armed), timer);
        }
        while let Some((to, message)) = runtime.to_send() {
            if to.name == self.me().name || is_false_verdict(&self.foca, &to, &message) {
                continue;
            }
            self.outbox.push(Letter {
                to: to.name,
                address: to.facts.address,
                message: message.to_vec(),
            });
        }
    }
}

/// Whether a message tells a live host that it is dead. foca 2.0 sends one at the end of each
/// suspicion, even if the host has refuted it.
fn is_false_verdict(foca: &List, to: &Identity, message: &[u8]) -> bool {
    let header = postcard::from_bytes::<Header<Identity>>(message);
    header.is_ok_and(|header| header.message == foca::Message::TurnUndead)
        && foca.iter_members().any(|member| member.id() == to)
}
