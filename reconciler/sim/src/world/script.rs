//! A simulated cluster whose faults a test chooses. A script keeps its meaning when the engine
//! changes, and a seed does not.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::Pool;
use rendezvip_source::Source;
use rendezvip_status::Snapshot;
use rendezvip_status::finding::Assessment;
use rendezvip_types::failure::Failure;
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

use super::World;
use super::branch::Branch;
use super::directories::{Backup, Files};
use crate::addresses::{SEGMENTS, segment_of, vip};
use crate::builds::Build;
use crate::commits::Commit;
use crate::faults::{Fault, links};
use crate::node::Trouble;
use crate::operator;
use crate::{Faults, Finding, Firewall, Options, Port, Report, Site};

/// Time in which a cluster forms or activates a commit, and comes to rest.
const SETTLING: Duration = Duration::from_secs(15);

/// Time in which the hosts of a first roster form their cluster.
const FOUNDING: Duration = Duration::from_secs(6);

/// The simulator's world with its continuous checks, but without episodes. Nodes and VIPs are given
/// by their indices.
///
/// Dropping a script panics unless its findings are exactly those given to [`Self::expect`].
pub struct Script {
    pub(super) world: World,
    pub(super) expected: BTreeSet<Finding>,
    pub(super) judges_outages: bool,
    pub(super) open_fault: Option<&'static str>,
}

impl Drop for Script {
    fn drop(&mut self) {
        // A second panic would abort all tests.
        if std::thread::panicking() {
            return;
        }
        let mut found = self.report().findings();
        found.retain(|finding, _| self.judges_outages || *finding == Finding::SplitBrain);
        assert!(
            found.keys().eq(&self.expected),
            "the judges found {found:?} with seed {}, and the test expects {:?}",
            self.world.options.seed,
            self.expected
        );
        let report = self.report();
        let causes = self.open_fault.map(|name| vec![name; report.breaches.len()]);
        if self.judges_outages {
            assert_eq!(report.open_faults, causes.unwrap_or_default(), "the causes of {found:?}");
        }
    }
}

impl Script {
    /// A cluster at rest, whose nodes follow a branch. `options.faults` and `options.span` are
    /// ignored.
    pub fn new(options: &Options) -> Self {
        Self::start(World::new(&Options { faults: Faults::None, ..options.clone() }))
    }

    /// A cluster at rest whose heartbeats share a port with its clients.
    pub fn at_site(options: &Options, site: Site) -> Self {
        let mut world = World::new(&Options { faults: Faults::None, ..options.clone() });
        world.install_at(site);
        Self::start(world)
    }

    /// A cluster at rest whose nodes follow rosters. Four more hosts can be installed.
    pub fn with_roster(options: &Options) -> Self {
        let world = World::new(&Options { faults: Faults::Churn, ..options.clone() });
        let mut script =
            Self { world, expected: BTreeSet::new(), judges_outages: true, open_fault: None };
        script.run(FOUNDING);
        assert!(script.follows_roster(), "the first roster founds a cluster");
        script
    }

    /// A cluster at rest whose nodes read directories, and the files that all of them have.
    pub fn with_directories(options: &Options) -> (Self, Files) {
        let mut world = World::new(&Options { faults: Faults::None, ..options.clone() });
        let files = Files(world.generation.clone());
        world.branch = Some(Branch::default());
        for node in 0..world.machines.len() {
            world.wipe(node);
            world.copy_files(node, &files);
        }
        (Self::start(world), files)
    }

    /// The latest manifests with a change of every pool. No directory has them yet.
    pub fn draft(&mut self, change: impl Fn(&mut Pool)) -> Files {
        let mut commit = self.world.commit.next();
        commit.pools.values_mut().for_each(change);
        self.world.push_to_all(commit);
        Files(self.world.generation.clone())
    }

    /// Replaces the node's directory, whether its daemon runs or not.
    pub fn copy_files(&mut self, node: usize, files: &Files) {
        self.world.copy_files(node, files);
    }

    /// An operator runs `rendezvip rollout pass` on a node whose edit waits.
    pub fn pass_edit(&mut self, node: usize) {
        self.world.with_source(node, |source, _| source.pass_edit());
    }

    /// A copy of the node's disk.
    pub fn back_up(&self, node: usize) -> Backup {
        self.world.back_up(node)
    }

    /// The host loses power, and boots from a backup after `down`.
    pub fn restore(&mut self, node: usize, backup: &Backup, down: Duration) {
        self.reinstall(node, down);
        self.world.restore_disk(node, backup.clone());
    }

    /// Boots a host with a new name and an empty disk, and returns its index.
    pub fn install_host(&mut self) -> usize {
        self.world.install_host()
    }

    /// The host loses power for good. A later host may get its index.
    pub fn destroy_host(&mut self, node: usize) {
        self.world.destroy_host(node);
    }

    /// Writes a roster, which the hosts load within 100 ms, except after [`Self::cut_from_git`].
    pub fn publish_roster(&mut self, seats: &[usize]) {
        self.world.publish_roster(seats.iter().copied().collect(), Duration::from_millis(100));
    }

    /// Whether the seats are the voters, and each seated host has a lease in a settled view.
    pub fn follows_roster(&self) -> bool {
        self.world.straggler().is_none()
    }

    /// Runs `rendezvip form` on the first of these nodes. Two owners of a strict VIP still count
    /// as a finding.
    pub fn form(&mut self, nodes: &[usize]) {
        let names = nodes.iter().map(|node| self.world.commit.name(*node)).collect();
        self.world.step(nodes[0], Event::Form(names));
    }

    /// The switch drops all multicast from now on.
    pub const fn drop_multicast(&mut self) {
        self.world.network.multicast_loss = 1_000;
    }

    /// The debug output of the node's engine and disk.
    pub fn describe_state(&self, node: usize) -> String {
        self.world.machines[node].describe_state()
    }

    /// The judges must have made this finding when the script ends.
    pub fn expect(&mut self, finding: impl Into<Finding>) {
        self.expected.insert(finding.into());
    }

    /// The simulator must recognise this open fault in all findings. By default it must in none.
    pub const fn expect_open_fault(&mut self, name: &'static str) {
        self.open_fault = Some(name);
    }

    /// Lets outages pass, for a cluster that an operator has broken on purpose.
    pub const fn judge_only_safety(&mut self) {
        self.judges_outages = false;
    }

    /// The next daemon on this node has a build of this level.
    pub fn install(&mut self, node: usize, level: Level) {
        self.world.machines[node].installed = Build { level };
    }

    /// A client asks for the VIPs, so that the nodes know it. Earlier faults no longer lengthen the
    /// allowed outage.
    pub fn use_vips(&mut self) {
        self.world.ask_for_all_vips();
        self.world.demand_availability();
        self.run(Duration::from_secs(1));
    }

    /// Changes the node's port on the first segment, which heartbeats need too.
    pub fn set_port(&mut self, node: usize, port: Port) {
        self.world.strike(Fault::Port(node, port));
    }

    /// The provider that all nodes of a site check is silent for a while.
    pub fn blip(&mut self, span: Duration) {
        self.world.strike(Fault::Blip(span));
    }

    /// The address of the VIP with this index.
    pub fn vip(index: usize) -> Vip {
        vip(index)
    }

    /// The node from which the client gets answers for a VIP.
    pub fn server(&self, index: usize) -> Option<usize> {
        self.world.server_of(vip(index))
    }

    pub(super) fn start(mut world: World) -> Self {
        world.has_episodes = false;
        // Connections are judged only if every change is planned.
        world.flows = None;
        let mut branch = world.branch.take().unwrap_or_default();
        branch.push(0, world.generation.clone());
        world.branch = Some(branch);
        let mut script =
            Self { world, expected: BTreeSet::new(), judges_outages: true, open_fault: None };
        script.settle();
        script
    }

    /// Waits for the newest commit. If all nodes run it then, outages and moves are judged.
    fn settle(&mut self) {
        self.run(SETTLING);
        if (0..self.world.machines.len()).all(|node| self.world.runs_newest(node)) {
            self.world.demand_availability();
            self.world.judge_availability();
        }
    }

    /// Lets time pass.
    pub fn run(&mut self, span: Duration) {
        let end = self.world.now + span;
        self.world.run_until(end);
        self.world.now = end;
    }

    /// Commits a change of every pool, and waits until the cluster is at rest.
    pub fn change_pools(&mut self, change: impl Fn(&mut Pool)) {
        let mut commit = self.world.commit.next();
        commit.pools.values_mut().for_each(change);
        self.world.push_to_all(commit);
        // During an undo, the pools alone decide whether the commit is a revert.
        self.world.revert_nodes();
        self.settle();
    }

    /// Commits pools that name no kind, and waits until the cluster is at rest. Later commits keep
    /// them so.
    pub fn omit_kinds(&mut self) {
        self.world.commit.omits_kinds = true;
        self.change_pools(|pool| {
            pool.together = true;
            pool.linger = Some(Duration::ZERO);
        });
    }

    /// Commits manifests that declare only these nodes, and waits until the cluster is at rest.
    pub fn declare(&mut self, nodes: &[usize]) {
        let mut commit = self.world.commit.next();
        commit.declared = nodes.iter().copied().collect();
        self.world.push_to_all(commit);
        self.settle();
    }

    /// Commits manifests that declare only the first VIPs, and waits until the cluster is at rest.
    pub fn declare_vips(&mut self, vips: usize) {
        self.world.push_to_all(Commit { vips, ..self.world.commit.next() });
        self.settle();
    }

    /// Commits a cordon of the node, and waits until the cluster is at rest.
    pub fn cordon(&mut self, node: usize) {
        self.push_cordons(&[node]);
        self.settle();
    }

    /// Commits manifests that cordon exactly these nodes.
    pub fn push_cordons(&mut self, nodes: &[usize]) {
        let cordoned = nodes.iter().copied().collect();
        self.world.push_to_all(Commit { cordoned, ..self.world.commit.next() });
    }

    /// Commits the manifests of an earlier revision again. `change` has to restore its pools.
    pub fn revert_to(&mut self, earlier: &Revision, change: impl Fn(&mut Pool)) {
        let mut commit = self.world.commit.next();
        commit.pools.values_mut().for_each(change);
        self.world.push_to_all(commit);
        self.world.restore_nodes(earlier);
        self.settle();
    }

    /// Replaces the history of the branch. No operator accepts the new one.
    pub fn rewrite_history(&mut self) {
        let commit = self.world.commit.next();
        if let Some(branch) = &mut self.world.branch {
            branch.rewrite(commit.edition);
        }
        self.world.push_to_all(commit);
    }

    /// An operator runs `rendezvip undo` on the node.
    pub fn undo(&mut self, node: usize) -> Result<(), Failure> {
        self.world.undo(node, None)
    }

    /// An operator runs `rendezvip undo --to` on the node.
    pub fn undo_to(&mut self, node: usize, revision: &Revision) -> Result<(), Failure> {
        self.world.undo(node, Some(revision))
    }

    /// An operator runs `rendezvip rollout hold` on the node.
    pub fn hold(&mut self, node: usize) {
        self.world.hold(node);
    }

    /// The source of the node's latest daemon.
    pub fn source(&self, node: usize) -> &Source {
        self.world.source(node).expect("each node of a script has started, and follows a branch")
    }

    /// Ends [`Self::cut_from_git`]. The node fetches at once.
    pub fn reconnect_to_git(&mut self, node: usize) {
        self.world.strike(Fault::GitAway { node, on: false });
        self.world.fetch_now(node);
    }

    /// The host loses power, and stays off.
    pub fn kill(&mut self, node: usize) {
        self.world.strike(Fault::Dead(node));
    }

    /// The daemon stops as planned, whatever `may-stop` says, and starts again after `down`.
    pub fn stop(&mut self, node: usize, down: Duration) {
        self.world.strike(Fault::Leave { node, down });
    }

    /// The daemon stops as planned, and starts after `down` with a build of this level.
    pub fn restart_with(&mut self, node: usize, level: Level, down: Duration) {
        self.install(node, level);
        self.stop(node, down);
    }

    /// The daemon is killed, and starts again after `down`. Its cleanup helper survives.
    pub fn kill_daemon(&mut self, node: usize, down: Duration) {
        self.world.wake_cleanup_helper(node);
        self.world.strike(Fault::KillProcess { node, down });
    }

    /// An operator runs `rendezvip drain` or `rendezvip resume` on the node.
    pub fn set_drained(&mut self, node: usize, is_drained: bool) {
        self.world.strike(Fault::Drain { node, on: is_drained });
    }

    /// The host loses power, and boots with an empty disk after `down`.
    pub fn reinstall(&mut self, node: usize, down: Duration) {
        self.world.strike(Fault::Reinstall { node, down });
    }

    /// Nothing gets from one of these nodes to the other any more.
    pub fn cut(&mut self, one: usize, other: usize) {
        self.world.strike(Fault::Cut(vec![(one, other), (other, one)]));
    }

    /// Ends [`Self::cut`].
    pub fn reconnect(&mut self, one: usize, other: usize) {
        self.world.strike(Fault::Mend(vec![(one, other), (other, one)]));
    }

    /// Sets or removes the firewall of a host.
    pub fn set_firewall(&mut self, node: usize, firewall: Option<Firewall>) {
        self.world.strike(Fault::Firewall(node, firewall));
    }

    /// The host loses power, and boots after `down`.
    pub fn power_cycle(&mut self, node: usize, down: Duration) {
        self.world.strike(Fault::KillHost { node, down });
    }

    /// All interfaces of the node lose their carrier, or get it back.
    pub fn set_carriers(&mut self, node: usize, are_up: bool) {
        for segment in 0..SEGMENTS {
            self.world.strike(Fault::Trouble {
                node,
                trouble: Trouble::NoLink(segment),
                on: !are_up,
            });
        }
    }

    /// The host loses its own addresses, or gets them back. Heartbeats still arrive.
    pub fn set_addresses(&mut self, node: usize, are_present: bool) {
        self.world.strike(Fault::Trouble { node, trouble: Trouble::Renumbered, on: !are_present });
    }

    /// From now on, clients never close their connections.
    pub const fn leave_connections_open(&mut self) {
        self.world.has_idle_clients = true;
    }

    /// Whether the node's hooks have started the service behind a VIP, and not stopped it.
    pub fn runs_service(&self, node: usize, index: usize) -> bool {
        let host = &self.world.kernels[node].wanted;
        host.vips.attachment(vip(index)).is_some() || host.expected_back.contains(&vip(index))
    }

    /// Whether the node has closed its sockets of a VIP that is still away.
    pub fn has_closed_sockets(&self, node: usize, index: usize) -> bool {
        self.world.kernels[node].wanted.abandoned.contains(&vip(index))
    }

    /// Whether a packet for the VIP would reach a connection on this node, or wait for it.
    /// Otherwise the host that gets the packet resets the client.
    pub fn spares_connections(&self, node: usize, index: usize) -> bool {
        let Some(server) = self.server(index) else { return true };
        let holders = &self.world.kernels[server].wanted.connections.holders;
        let forwarded = holders.get(&self.world.commit.name(node));
        server == node || forwarded.is_some_and(|vips| vips.contains(&vip(index)))
    }

    /// The check `service` fails on the node from now on.
    pub fn break_service(&mut self, node: usize) {
        self.world.strike(Fault::Trouble { node, trouble: Trouble::Check(0), on: true });
    }

    /// Ends [`Self::break_service`].
    pub fn fix_service(&mut self, node: usize) {
        self.world.strike(Fault::Trouble { node, trouble: Trouble::Check(0), on: false });
    }

    /// The node no longer reaches the git server.
    pub fn cut_from_git(&mut self, node: usize) {
        self.world.strike(Fault::GitAway { node, on: true });
    }

    /// The node reaches no peer any more.
    pub fn isolate(&mut self, node: usize) {
        let cut = links(self.world.machines.len(), |from, to| from == node || to == node);
        self.world.strike(Fault::Cut(cut));
    }

    /// The node's interface on a segment loses its link. Heartbeats still arrive.
    pub fn unplug(&mut self, node: usize, segment: usize) {
        self.world.strike(Fault::Trouble { node, trouble: Trouble::NoLink(segment), on: true });
    }

    /// The node's port on a segment stops forwarding and keeps its carrier, or works again. The
    /// node gets no event, and heartbeats still arrive.
    pub fn block_port(&mut self, node: usize, segment: usize, is_blocked: bool) {
        self.world.strike(Fault::Trouble {
            node,
            trouble: Trouble::DeadPort(segment),
            on: is_blocked,
        });
    }

    /// The host pauses. From now on, VIPs whose patience covers the pause must stay, and run no
    /// hook.
    pub fn pause(&mut self, node: usize, span: Duration) {
        self.world.expect_patience(span, false);
        self.stall(node, span);
    }

    /// Like [`Self::pause`], for a host that may have used up its patience.
    pub fn stall(&mut self, node: usize, span: Duration) {
        self.world.strike(Fault::Pause { node, span, in_step: false });
    }

    /// The switch carries nothing for a while. From now on, strict VIPs must stay.
    pub fn hiccup(&mut self, span: Duration) {
        self.world.expect_patience(span, true);
        self.world.strike(Fault::Hiccup(span));
    }

    /// From now on, only a failback that is due may move a VIP.
    pub const fn forbid_moves(&mut self) {
        self.world.must_stay = true;
    }

    /// The engine of a node whose daemon is up.
    pub fn engine(&self, node: usize) -> Option<&Engine> {
        self.world.machines[node].engine.as_ref()
    }

    /// The node whose fence allows answers for a VIP.
    pub fn owner(&self, index: usize) -> Option<usize> {
        self.world.owner(index)
    }

    /// All nodes whose fences allow answers for a VIP.
    pub fn answering(&self, index: usize) -> Vec<usize> {
        self.world.answering(index)
    }

    /// The host that gets the packets of a client which follows announcements.
    pub fn client_sends_to(&self, index: usize) -> Option<usize> {
        let neighbours = &self.world.neighbours;
        neighbours.host_at(segment_of(index), *neighbours.cache.get(&vip(index))?)
    }

    /// Whether a client gets an answer for a VIP.
    pub fn is_reachable(&self, index: usize) -> bool {
        self.world.is_reachable(vip(index))
    }

    /// Whether the node says `Ready=True`.
    pub fn is_ready(&self, node: usize) -> bool {
        self.engine(node).is_some() && operator::is_ready(&self.status(node))
    }

    /// The status of a node whose daemon is up.
    pub fn status(&self, node: usize) -> Snapshot {
        let now = self.world.machines[node].local(self.world.now);
        let report = self.engine(node).expect("the daemon is up").report(now);
        operator::status(&report, self.world.source(node))
    }

    /// The first paragraph of `rendezvip status` on a node whose daemon is up.
    pub fn assessment(&self, node: usize) -> Assessment {
        let now = self.world.machines[node].local(self.world.now);
        let report = self.engine(node).expect("the daemon is up").report(now);
        operator::assessment(&report, self.world.source(node))
    }

    /// Whether `rendezvip may-stop` says yes on the node.
    pub fn may_stop(&self, node: usize) -> bool {
        self.world.may_stop(node)
    }

    /// The findings and counts so far.
    pub fn report(&self) -> Report {
        self.world.report_so_far()
    }
}
