//! The gossip port: UDP sockets, sealed datagrams, and the address of each peer.
//!
//! In: datagrams from peers, heartbeats to send. Out: heartbeats with a valid seal, sealed
//! datagrams. Not here: the content of heartbeats (`membership`), the seal itself (`wire`).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};

use super::group::{Group, Membership};
use super::shared_names::{SharedName, SharedNames};
use super::sockets::{Sockets, wrong_family};
use crate::host::lifecycle::cleanup::{CleanupState, Goodbye};
use crate::host::surroundings::host_watch;
use crate::segment::counters::Counters;
use crate::system::clock;
use crate::system::error::HostError;
use crate::system::thread;
use rendezvip_engine::action::GossipDatagram;
use rendezvip_engine::event::{Event, Heard};
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::heartbeat::{Flags, Heartbeat};
use rendezvip_membership::hosts::Seeds;
use rendezvip_membership::protocol::{MULTICAST_FROM, Multicast, Outgoing};
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::note::Note;
use rendezvip_wire::gossip;
use rendezvip_wire::key::KeyRing;
use rendezvip_wire::seal::{DropReason, GOODBYE, MAX_DATAGRAM, MAX_PAYLOAD, Opener, Sealer};
use rendezvip_wire::version::{PeerVersions, Skew, Versions};

/// With more names than this, the port forgets those that are no peers. Until then it keeps them,
/// because earlier nodes may turn out to be voters.
const MAX_NAMES: usize = 1_024;

/// The result of reading the port.
#[derive(Debug)]
pub(crate) enum Received {
    /// A heartbeat or gossip.
    Authentic(Event),
    /// A datagram that was dropped. More may be waiting.
    Refused,
    /// No datagram is waiting.
    Nothing,
}

/// Seals and opens datagrams under the name of a cluster.
struct Seal {
    cluster: ClusterName,
    sealer: Sealer,
    /// Gossip has its own counter. Its payloads differ from all heartbeats, and so do its keys
    /// (I14).
    gossip_sealer: Sealer,
    opener: Opener,
}

/// The gossip port of this node.
pub(crate) struct Gossip {
    sockets: Sockets,
    bind: SocketAddr,
    /// Whether the node configuration leaves `gossip.bind` out, so that the Nodes set the family.
    follows_family: bool,
    me: NodeName,
    ring: KeyRing,
    salt: [u8; 16],
    /// The seal for datagrams that this node sends. `None` until the first revision gives the
    /// cluster's name.
    seal: Option<Seal>,
    /// The cluster's earlier or next name. While a commit renames the cluster, nodes accept both.
    other_seal: Option<Seal>,
    /// Also sends under the other name, because a node that has not loaded that commit may be
    /// missing for a majority.
    sends_both: bool,
    addresses: BTreeMap<NodeName, SocketAddr>,
    /// The previous address of each peer whose family a commit changes. The peer only listens in
    /// its new family once it has loaded that commit.
    former_addresses: BTreeMap<NodeName, SocketAddr>,
    seeds: BTreeMap<NodeName, SocketAddr>,
    /// The last result of [`Self::own_address_anew`].
    found_address: Option<SocketAddr>,
    /// The `otherAddresses` of the nodes that have some.
    others: BTreeMap<NodeName, Vec<IpAddr>>,
    /// Whether the newest generation declares this node.
    is_declared: bool,
    /// `None` in a cluster that is too small for multicast.
    group: Option<Group>,
    /// The last attempt to join the group, with its error if it failed.
    membership: Option<(Membership, Option<String>)>,
    /// The group that another thread is about to join. Joining waits for whoever holds the kernel's
    /// interface lock.
    joining: Option<Receiver<io::Result<Group>>>,
    versions: PeerVersions,
    shared_names: SharedNames,
    buffer: Vec<u8>,
    counters: Arc<Counters>,
}

impl Gossip {
    /// Opens the socket.
    pub(crate) fn open(
        bind: SocketAddr,
        me: NodeName,
        ring: KeyRing,
        versions: Versions,
        counters: Arc<Counters>,
    ) -> Result<Self, HostError> {
        let explain =
            |error: io::Error| HostError::bind(format!("UDP {bind} (gossip.bind)"), &error);
        let sockets = Sockets::open(bind).map_err(explain)?;
        let mut salt = [0; 16];
        getrandom::fill(&mut salt).map_err(|_| explain(io::Error::from_raw_os_error(libc::EIO)))?;
        Ok(Self {
            sockets,
            bind,
            follows_family: false,
            me,
            ring,
            salt,
            seal: None,
            other_seal: None,
            sends_both: false,
            addresses: BTreeMap::new(),
            former_addresses: BTreeMap::new(),
            seeds: BTreeMap::new(),
            found_address: None,
            others: BTreeMap::new(),
            is_declared: false,
            group: None,
            membership: None,
            joining: None,
            versions: PeerVersions::new(versions),
            shared_names: SharedNames::default(),
            buffer: vec![0; MAX_DATAGRAM + 1],
            counters,
        })
    }

    /// Lets the Nodes' addresses choose the family, instead of the address that was bound.
    pub(crate) fn follow_family(&mut self) {
        self.follows_family = true;
    }

    /// Listens in the families of these Nodes, as far as `gossip.bind` allows. Returns the note for
    /// the status if a family is missing.
    pub(crate) fn listen_for(&mut self, desired: &Desired) -> Option<Note> {
        let mismatch = wrong_family(self.bind, &self.me, desired)?;
        if !self.follows_family {
            return Some(Note::wrong_bind(&mismatch));
        }
        let error = self.sockets.add_ipv6().err()?;
        let port = self.bind.port();
        Some(host_watch::setting(&format!("RV0310: cannot listen on UDP [::]:{port}: {error}")))
    }

    /// Stops sending to former addresses, because all members have loaded the newest ones.
    pub(crate) fn forget_former_addresses(&mut self) {
        self.former_addresses.clear();
    }

    /// Learns the cluster's name and the addresses of its nodes. Nodes of earlier desired states
    /// keep their address.
    pub(crate) fn learn(&mut self, desired: &Desired) {
        for (name, node) in &desired.nodes {
            if let Some(former) = self.addresses.insert(name.clone(), node.address)
                && former.ip().to_canonical().is_ipv4() != node.address.is_ipv4()
            {
                self.former_addresses.insert(name.clone(), former);
            }
        }
        self.others
            .extend(desired.nodes.iter().map(|(name, node)| (name.clone(), node.others.clone())));
        self.others.retain(|_, others| !others.is_empty());
        self.is_declared = desired.nodes.contains_key(&self.me);
        self.learn_name(&desired.cluster.name);
    }

    /// Learns the addresses of seeds, and the cluster's name unless a generation has given one.
    pub(crate) fn learn_seeds(&mut self, seeds: &Seeds) {
        self.seeds.clone_from(&seeds.addresses);
        if self.seal.is_none() {
            self.learn_name(&seeds.cluster);
        }
    }

    /// The address from which an undeclared host reaches the nodes, if that changed since the last
    /// call.
    pub(crate) fn own_address_anew(&mut self, desired: &Desired) -> Option<SocketAddr> {
        if desired.nodes.contains_key(&self.me) {
            return None;
        }
        // Connecting a UDP socket looks up the route, and sends nothing.
        let probe = UdpSocket::bind((self.sockets.source(), 0)).ok()?;
        desired.nodes.values().find(|node| probe.connect(node.address).is_ok())?;
        let found = SocketAddr::new(probe.local_addr().ok()?.ip().to_canonical(), self.bind.port());
        (self.found_address.replace(found) != Some(found)).then_some(found)
    }

    /// Bounds the memory of a cluster whose machines are replaced all the time.
    pub(crate) fn forget_former_nodes(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        if self.addresses.len().max(self.versions.count()) <= MAX_NAMES {
            return;
        }
        let is_kept = |name: &NodeName| *name == self.me || is_peer(name);
        self.addresses.retain(|name, _| is_kept(name));
        self.others.retain(|name, _| is_kept(name));
        self.versions.retain(is_kept);
        self.counters.round_trips.retain(is_kept);
    }

    fn learn_name(&mut self, cluster: &ClusterName) {
        let seals = [&self.seal, &self.other_seal];
        if seals.into_iter().flatten().any(|seal| seal.cluster == *cluster) {
            return;
        }
        let new_sealer = || {
            Sealer::new(self.ring.sending(), cluster, self.me.clone(), self.salt)
                .speaking(self.versions.newest())
        };
        let seal = Seal {
            cluster: cluster.clone(),
            sealer: new_sealer(),
            gossip_sealer: new_sealer(),
            opener: Opener::new(self.ring.clone(), cluster.clone()),
        };
        let place = if self.seal.is_none() { &mut self.seal } else { &mut self.other_seal };
        *place = Some(seal);
    }

    /// Sends under this name of the cluster from now on, and under the other one too if
    /// `sends_both`. Returns whether the name has changed.
    pub(crate) fn use_name(&mut self, cluster: &ClusterName, sends_both: bool) -> bool {
        self.sends_both = sends_both;
        let is_new = self.other_seal.as_ref().is_some_and(|seal| seal.cluster == *cluster);
        if is_new {
            std::mem::swap(&mut self.seal, &mut self.other_seal);
        }
        is_new
    }

    /// The node's own address in the repository.
    pub(crate) fn own_address(&self) -> Option<IpAddr> {
        self.addresses.get(&self.me).map(SocketAddr::ip)
    }

    /// The node's own address, which identifies the interface for the cluster's multicast. `None`
    /// if no multicast is expected.
    pub(crate) fn multicast_address(&self) -> Option<IpAddr> {
        let own = self.own_address()?;
        let has_family = self.sockets.towards(own).address.is_ipv4() == own.is_ipv4();
        (self.addresses.len() >= MULTICAST_FROM && has_family).then_some(own)
    }

    /// Joins the cluster's multicast group on this interface. Without the group, the node sends
    /// heartbeats to each peer.
    pub(crate) fn join_group(&mut self, index: u32) {
        let Some(own) = self.multicast_address() else { return };
        let Some(Seal { cluster, .. }) = &self.seal else { return };
        let wanted = Membership::new(cluster, own, index);
        if self.is_declared && self.membership.as_ref().is_none_or(|(last, _)| *last != wanted) {
            self.join(wanted);
        }
    }

    /// Whether this node is still in the group, although it is no longer declared.
    pub(crate) const fn has_needless_group(&self) -> bool {
        !self.is_declared && self.membership.is_some()
    }

    /// Leaves the group until a generation declares this node again.
    pub(crate) fn leave_group(&mut self) {
        let (done, leaving) = channel();
        let release = self.take_group();
        let leaves = thread::start("multicast", move || {
            release();
            drop(done);
        });
        self.joining = leaves.is_ok().then_some(leaving);
    }

    /// Returns the work that leaves the group, for another thread.
    fn take_group(&mut self) -> impl FnOnce() + Send + use<> {
        let old = self.group.take();
        let earlier = self.joining.take();
        let last = self.membership.take();
        let last = last.map(|(last, _)| (last, self.sockets.towards(last.own).socket.try_clone()));
        move || {
            if let Some(earlier) = earlier {
                drop(earlier.recv());
            }
            drop(old);
            if let Some((last, Ok(last_socket))) = last {
                last.leave(&last_socket);
            }
        }
    }

    /// Leaves the group and joins it again.
    pub(crate) fn rejoin_group(&mut self) {
        if let Some((membership, _)) = self.membership {
            self.join(membership);
        }
    }

    /// The last attempt to join the group, with its error if it failed. `None` while an attempt
    /// runs.
    pub(crate) fn membership(&mut self) -> Option<(Membership, Option<String>)> {
        self.finish_joining();
        if self.joining.is_some() {
            return None;
        }
        self.membership.clone()
    }

    fn join(&mut self, wanted: Membership) {
        let (done, joining) = channel();
        let release = self.take_group();
        let own = self.sockets.towards(wanted.own);
        let bind = own.address;
        let joins = own.socket.try_clone().and_then(|socket| {
            thread::start("multicast", move || {
                // The listener of the old group is bound to the address, and a socket cannot join a
                // group twice.
                release();
                wanted.leave(&socket);
                let _ = done.send(Group::join(wanted, &socket, bind));
            })
        });
        self.joining = joins.is_ok().then_some(joining);
        self.membership = Some((wanted, joins.err().map(|error| error.to_string())));
    }

    fn finish_joining(&mut self) {
        let Some(Ok(joined)) = self.joining.as_ref().map(Receiver::try_recv) else { return };
        self.joining = None;
        match joined {
            Ok(group) => {
                tracing::info!(group = %group.place, "joined the multicast group; heartbeats use it while it reaches the other nodes");
                self.group = Some(group);
            }
            Err(error) => {
                if let Some((_, failure)) = &mut self.membership {
                    *failure = Some(error.to_string());
                }
            }
        }
    }

    /// The address of a peer.
    pub(crate) fn place_of(&self, peer: &NodeName) -> Option<SocketAddr> {
        self.addresses.get(peer).copied()
    }

    /// The further addresses of a peer: its former one, and its `otherAddresses` if this node is on
    /// further networks too.
    fn other_places(&self, peer: &NodeName) -> impl Iterator<Item = SocketAddr> {
        let (others, port) = match (self.others.get(peer), self.addresses.get(peer)) {
            (Some(others), Some(first)) if self.others.contains_key(&self.me) => {
                (others.as_slice(), first.port())
            }
            _ => (&[][..], 0),
        };
        let others = others.iter().map(move |other| SocketAddr::new(*other, port));
        others.chain(self.former_addresses.get(peer).copied())
    }

    /// Seals with the first of these keys from now on, and accepts only these keys.
    pub(crate) fn change_keys(&mut self, ring: KeyRing) {
        for seal in [&mut self.seal, &mut self.other_seal].into_iter().flatten() {
            seal.sealer.use_key(ring.sending());
            seal.gossip_sealer.use_key(ring.sending());
            seal.opener.set_ring(ring.clone());
        }
        self.ring = ring;
    }

    /// The sockets to poll.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        receivers(&self.sockets, self.group.as_ref()).map(AsFd::as_fd)
    }

    /// Reads the next datagram without waiting for one. Counts refused datagrams.
    pub(crate) fn receive(&mut self) -> Received {
        let mut received = Err(io::ErrorKind::WouldBlock.into());
        for socket in receivers(&self.sockets, self.group.as_ref()) {
            received = socket.recv_from(&mut self.buffer);
            if received.is_ok() {
                break;
            }
        }
        let (length, from) = match received {
            Ok(received) => received,
            // The ICMP error of an unreachable peer is returned here, for an earlier send.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Received::Refused;
            }
            Err(_) => return Received::Nothing,
        };
        if self.seal.is_none() {
            return Received::Refused;
        }
        if let Some(event) = self.open_datagram(length, from) {
            return Received::Authentic(event);
        }
        Counters::count(&self.counters.refused);
        let mut peers = self.addresses.iter().filter(|(name, _)| **name != self.me);
        if let Some((peer, _)) = peers.find(|(_, address)| address.ip() == from.ip().to_canonical())
        {
            self.counters.round_trips.peer_refused(peer, clock::now());
        }
        Received::Refused
    }

    fn open_datagram(&mut self, length: usize, from: SocketAddr) -> Option<Event> {
        let datagram = &self.buffer[..length];
        let mut seals = [&mut self.seal, &mut self.other_seal].into_iter().flatten();
        let opened = seals.find_map(|seal| match seal.opener.open(datagram) {
            Err(DropReason::OtherCluster) => None,
            other => Some(other.ok()),
        })??;
        if !self.versions.received(&opened.sender, opened.version, opened.newest) {
            return None;
        }
        if let Some(message) = gossip::message(&opened.payload) {
            Counters::count(&self.counters.received);
            return Some(Event::Gossip {
                from: opened.sender,
                epoch: opened.epoch,
                counter: opened.counter,
                message: message.to_vec(),
            });
        }
        let mut heartbeat = Heartbeat::from_bytes(&opened.payload)?;
        let now = clock::now();
        let mut paths = (1..).zip(self.others.get(&opened.sender).into_iter().flatten());
        if let Some((path, _)) = paths.find(|(_, other)| **other == from.ip().to_canonical()) {
            heartbeat.mark_path(path);
        }
        self.shared_names.received(now, &opened.sender, opened.epoch, opened.counter, from.ip());
        Counters::count(&self.counters.received);
        self.counters.round_trips.peer_seen(
            &opened.sender,
            opened.epoch,
            heartbeat.flags.contains(Flags::GOODBYE),
            now,
        );
        if let Ok(at) = heartbeat.peers.binary_search_by(|report| report.name.cmp(&self.me)) {
            self.counters.round_trips.answer_received(
                &opened.sender,
                heartbeat.peers[at].counter,
                now,
            );
        }
        // A sender may have the key and yet be in no revision that this node loaded. It gets
        // answers at its source address.
        self.addresses.entry(opened.sender.clone()).or_insert(from);
        Some(Event::Heartbeat(Heard {
            from: opened.sender,
            epoch: opened.epoch,
            counter: opened.counter,
            heartbeat: Arc::new(heartbeat),
        }))
    }

    /// Peers whose protocol version is too far from ours, if that changed since the last call.
    pub(crate) fn skewed_anew(&mut self) -> Option<Vec<Skew>> {
        Some(self.versions.changed_skews()?.values().cloned().collect())
    }

    /// Names that two machines use, if that changed since the last call.
    pub(crate) fn shared_names_anew(&mut self) -> Option<Vec<SharedName>> {
        Some(self.shared_names.changed(clock::now())?.to_vec())
    }

    /// Sends a datagram to one peer. A failed send counts as a lost datagram, which the protocol
    /// requests again.
    pub(crate) fn send(&mut self, datagram: &Outgoing) {
        let Some(Seal { sealer, .. }) = &mut self.seal else { return };
        let Some(to) = self.addresses.get(&datagram.to).or_else(|| self.seeds.get(&datagram.to))
        else {
            return;
        };
        let Some(payload) = datagram.heartbeat.to_bytes_within(MAX_PAYLOAD) else { return };
        let version = self.versions.version_for(&datagram.to);
        let sealed = sealer.seal_as(version, datagram.epoch, datagram.counter, &payload);
        // The receiver drops the second copy.
        if self.sends_both
            && let Some(Seal { sealer, .. }) = &mut self.other_seal
        {
            let copy = sealer.seal_as(version, datagram.epoch, datagram.counter, &payload);
            self.sockets.send(&copy, *to);
        }
        for to in self.other_places(&datagram.to) {
            if self.sockets.send(&sealed, to) {
                self.counters.sent.fetch_add(1, Ordering::Relaxed);
            }
        }
        if self.sockets.send(&sealed, *to) {
            self.counters.sent.fetch_add(1, Ordering::Relaxed);
            if datagram.heartbeat.flags.contains(Flags::ANSWER_ME) {
                self.counters.round_trips.request_sent(
                    &datagram.to,
                    datagram.counter,
                    clock::now(),
                );
            }
        }
    }

    /// Sends a datagram of gossip. A failed send counts as a lost datagram.
    pub(crate) fn send_gossip(&mut self, datagram: &GossipDatagram) {
        let Some(Seal { gossip_sealer, .. }) = &mut self.seal else { return };
        let version = self.versions.version_for(&datagram.to);
        let payload = gossip::payload(&datagram.message);
        let sealed = gossip_sealer.seal_as(version, datagram.epoch, datagram.counter, &payload);
        if self.sockets.send(&sealed, datagram.address) {
            Counters::count(&self.counters.sent);
        }
    }

    /// Sends a datagram to the group, in a version that all these peers understand.
    pub(crate) fn multicast<'a>(
        &mut self,
        datagram: &Multicast,
        peers: impl Iterator<Item = &'a NodeName>,
    ) {
        self.finish_joining();
        let Some(Seal { sealer, .. }) = &mut self.seal else { return };
        let Some(group) = &self.group else { return };
        let version = peers
            .map(|peer| self.versions.version_for(peer))
            .min()
            .unwrap_or_else(|| self.versions.newest());
        let Some(payload) = datagram.heartbeat.to_bytes_within(MAX_PAYLOAD) else { return };
        let sealed = sealer.seal_as(version, datagram.epoch, datagram.counter, &payload);
        if self.sockets.send(&sealed, group.place) {
            self.counters.sent.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Seals the goodbyes to these peers, which the cleanup helper sends if the daemon dies.
    pub(crate) fn last_words<'a>(
        &mut self,
        epoch: u64,
        goodbye: &Heartbeat,
        peers: impl Iterator<Item = &'a NodeName>,
    ) -> Option<CleanupState> {
        let Seal { sealer, .. } = self.seal.as_mut()?;
        let goodbye = goodbye.to_bytes();
        let goodbyes = peers
            .filter_map(|peer| Some((peer, self.addresses.get(peer)?)))
            .map(|(peer, to)| {
                let datagram =
                    sealer.seal_as(self.versions.version_for(peer), epoch, GOODBYE, &goodbye);
                Goodbye { to: *to, datagram }
            })
            .collect();
        Some(CleanupState { from: self.sockets.source(), goodbyes })
    }
}

/// The sockets on which datagrams arrive.
fn receivers<'a>(
    sockets: &'a Sockets,
    group: Option<&'a Group>,
) -> impl Iterator<Item = &'a UdpSocket> {
    let listener = group.and_then(|group| group.listener.as_ref());
    sockets.all().map(|bound| &bound.socket).chain(listener)
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;
    use rendezvip_manifest::{SourceFile, load};
    use rendezvip_wire::extension::Kind;
    use rendezvip_wire::key::Key;

    fn name(text: &str) -> NodeName {
        NodeName::new(text).unwrap()
    }

    fn socket(gossip: &Gossip) -> &UdpSocket {
        &gossip.sockets.towards(gossip.bind.ip()).socket
    }

    fn naming_a_level() -> Heartbeat {
        Heartbeat { gossip: vec![Kind::Level.message(&[2, 2])], ..Heartbeat::default() }
    }

    #[test]
    fn datagrams_are_network_control() {
        use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
        use std::os::fd::AsRawFd as _;
        let (bind, ring) = ("127.0.0.1:0".parse().unwrap(), KeyRing::new(Key::new([7; 32])));
        let gossip =
            Gossip::open(bind, name("edge-a"), ring, Versions::of_this_build(), Arc::default())
                .unwrap();
        let peer = UdpSocket::bind(bind).unwrap();
        SockRef::from(&peer).set_recv_tos_v4(true).unwrap();
        socket(&gossip).send_to(b"x", peer.local_addr().unwrap()).unwrap();
        let mut control = nix::cmsg_space!(u32);
        let message =
            recvmsg::<()>(peer.as_raw_fd(), &mut [], Some(&mut control), MsgFlags::empty())
                .unwrap();
        assert_eq!(
            message.cmsgs().unwrap().collect::<Vec<_>>(),
            [ControlMessageOwned::Ipv4Tos(48 << 2)]
        );
        assert_eq!(SockRef::from(socket(&gossip)).priority().unwrap(), 6);
    }

    #[test]
    fn former_nodes_are_forgotten() {
        let (bind, ring) = ("127.0.0.1:0".parse().unwrap(), KeyRing::new(Key::new([7; 32])));
        let mut gossip =
            Gossip::open(bind, name("n0"), ring, Versions::of_this_build(), Arc::default())
                .unwrap();
        for number in 0..=MAX_NAMES {
            assert_eq!(gossip.addresses.len(), number);
            let node = name(&format!("n{number}"));
            gossip.versions.received(&node, 1, 1);
            gossip.addresses.insert(node, bind);
            gossip.forget_former_nodes(|node| *node == name("n1"));
        }
        assert_eq!(gossip.versions.count(), 2);
        assert!(gossip.addresses.into_keys().eq(["n0", "n1"].map(name)));
    }

    /// Without the commit that renamed the cluster, a node must still be able to help the others to
    /// a majority.
    #[test]
    fn node_without_lease_sends_under_both_names() {
        let open = |me: &str| {
            let ring = KeyRing::new(Key::new([7; 32]));
            let bind = "127.0.0.1:0".parse().unwrap();
            Gossip::open(bind, name(me), ring, Versions::of_this_build(), Arc::default()).unwrap()
        };
        let (mut ours, mut theirs) = (open("edge-a"), open("edge-b"));
        let [a, b] = [&ours, &theirs].map(|gossip| socket(gossip).local_addr().unwrap());
        let desired = |cluster: &str| {
            let node = |name: &str, at: &str| {
                format!(
                    "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: \"{at}\"}}\n"
                )
            };
            let text = format!(
                "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {cluster}}}\n{}{}",
                node("edge-a", "10.99.0.10"),
                node("edge-b", "10.99.0.11")
            );
            let loaded =
                load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
            let mut desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
            desired.nodes.get_mut(&name("edge-a")).unwrap().address = a;
            desired.nodes.get_mut(&name("edge-b")).unwrap().address = b;
            desired
        };
        theirs.learn(&desired("lab"));
        ours.learn(&desired("lab"));
        ours.learn(&desired("prod"));
        let prod = ClusterName::new("prod").unwrap();
        for (counter, sends_both) in [(1, false), (2, true)] {
            ours.use_name(&prod, sends_both);
            ours.send(&Outgoing {
                to: name("edge-b"),
                epoch: 1,
                counter,
                heartbeat: naming_a_level(),
            });
            let received = std::iter::from_fn(|| match theirs.receive() {
                Received::Nothing => None,
                other => Some(matches!(other, Received::Authentic(_))),
            });
            assert_eq!(received.filter(|is_valid| *is_valid).count(), usize::from(sends_both));
        }
    }
}
