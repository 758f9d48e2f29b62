//! Faults: their kinds, and how random ones are drawn for each episode.
//!
//! In: random numbers. Out: [`Fault`]s, and the [`FaultRates`] of an episode. Not here: scripts of
//! faults (`attacks`), their effect (`world::injection`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::addresses::{CHECKS, SEGMENTS};
use super::node::Trouble;
use super::random::Random;
use super::site::{Firewall, Port};

/// Something that happens to a machine, the LAN or the repository: at random, in an attack, or for
/// a whole episode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// The daemon dies, and the kernel answers until the lease ends.
    KillProcess { node: usize, down: Duration },
    /// The machine dies and comes back.
    KillHost { node: usize, down: Duration },
    /// The machine dies and comes back with an empty disk.
    Reinstall { node: usize, down: Duration },
    /// All machines die at once.
    KillAll { down: Duration },
    /// The machine dies and stays off.
    Dead(usize),
    /// The machine stands still, perhaps in the middle of its actions.
    Pause { node: usize, span: Duration, in_step: bool },
    /// A planned stop. The node starts again later.
    Leave { node: usize, down: Duration },
    /// The disk completes no write.
    DiskHangs(usize),
    /// These links carry nothing from their first node to their second.
    Cut(Vec<(usize, usize)>),
    /// These links work again.
    Mend(Vec<(usize, usize)>),
    /// The node's switch port on the first segment changes its state.
    Port(usize, Port),
    /// The host gets a firewall, or loses it.
    Firewall(usize, Option<Firewall>),
    /// A provider that all nodes check is silent for a while.
    Blip(Duration),
    /// The cable of the node loses datagrams.
    WearOut(usize),
    /// An operator drains or resumes the node.
    Drain { node: usize, on: bool },
    /// A trouble of the host begins or ends.
    Trouble { node: usize, trouble: Trouble, on: bool },
    /// Another program removes the VIPs from the host.
    Flush(usize),
    /// A host outside the cluster has the VIP at this index until the faults end.
    Stranger(usize),
    /// A hypervisor stops the machine with all its clocks.
    Freeze { node: usize, span: Duration },
    /// The node restarts with this build if it has an earlier one, and otherwise with the
    /// cluster's first build.
    OtherBuild { node: usize, down: Duration },
    /// The switch carries nothing for a while.
    Hiccup(Duration),
    /// An operator holds new commits, or lets the newest one pass.
    Hold(bool),
    /// A commit that has to wait: for another cluster, or for a later commit.
    WaitingCommit { soaks: bool },
    /// A commit replaces the history of the branch.
    Rewrite,
    /// The node sends an extra heartbeat.
    Speak(usize),
    /// The node loses its git server, or reaches it again.
    GitAway { node: usize, on: bool },
    /// A commit changes the desired state at random.
    Commit,
    /// A commit changes the declared nodes at random.
    SetChange,
    /// A commit declares `names`. The nodes `by` load it in at most `within` milliseconds.
    Declare { names: BTreeSet<usize>, by: BTreeSet<usize>, within: u64 },
    /// A commit changes the heartbeat. The nodes `by` load it in at most `within` milliseconds.
    Pace { heartbeat: Duration, by: BTreeSet<usize>, within: u64 },
    /// An operator forms the cluster again on this node, from `names`.
    Form { node: usize, names: BTreeSet<usize> },
    /// An operator forms the cluster from `names`, without making sure that the other nodes are off
    /// and stay off.
    MistakenForm { node: usize, names: BTreeSet<usize> },
    /// Faults that happen when the node next has voters of an odd (or an even) configuration on
    /// disk, before it reports them.
    WhenItWrites { node: usize, odd: bool, then: Vec<Self> },
}

/// The links between `nodes` nodes that satisfy `holds`, each from its first node to its second.
pub(super) fn links(nodes: usize, holds: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
    let all = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to && holds(*from, *to)).collect()
}

impl Fault {
    /// Nothing gets to the node, nothing from it, or both.
    fn isolation(random: &mut Random, node: usize, nodes: usize) -> Self {
        let (inbound, outbound) = [(true, false), (false, true), (true, true)][random.pick(3)];
        Self::Cut(links(nodes, |from, to| (inbound && to == node) || (outbound && from == node)))
    }

    /// Draws a node and a fault that outlasts the healing, in a third of the cases. Clusters of
    /// fewer than three nodes get none.
    pub(crate) fn lasting(random: &mut Random, nodes: usize) -> Option<(usize, Self)> {
        if nodes < 3 || random.below(3) > 0 {
            return None;
        }
        let node = random.pick(nodes);
        let other = (node + 1 + random.pick(nodes - 1)) % nodes;
        let third = (0..nodes).find(|third| ![node, other].contains(third)).unwrap_or(other);
        let fault = match random.below(12) {
            0 => Self::Dead(node),
            1..=3 => Self::isolation(random, node, nodes),
            4 => Self::Cut(vec![(node, other), (other, node)]),
            5 => Self::Cut(vec![(other, node), (node, third)]),
            6 => Self::WearOut(node),
            7 => Self::GitAway { node, on: true },
            8 => Self::DiskHangs(node),
            9 => Self::Trouble { node, trouble: Trouble::Check(0), on: true },
            10 => Self::Drain { node, on: true },
            _ => Self::Trouble { node, trouble: Trouble::NoLink(random.pick(SEGMENTS)), on: true },
        };
        Some((node, fault))
    }

    /// Whether only the node's VIPs are affected, and not its vote.
    pub(crate) const fn spares_the_vote(&self) -> bool {
        matches!(self, Self::Trouble { .. } | Self::Drain { .. })
    }

    /// Whether the manual says how soon VIPs are served again after this fault.
    pub(crate) const fn has_documented_time(&self) -> bool {
        matches!(
            self,
            Self::KillProcess { .. }
                | Self::KillHost { .. }
                | Self::KillAll { .. }
                | Self::Dead(_)
                | Self::Pause { .. }
                | Self::Freeze { .. }
                | Self::Leave { .. }
                | Self::OtherBuild { .. }
                | Self::Cut(_)
                | Self::Mend(_)
                | Self::Port(..)
                | Self::Firewall(..)
                | Self::Blip(_)
                | Self::Hiccup(_)
                | Self::Drain { .. }
                | Self::GitAway { .. }
                | Self::Flush(_)
                | Self::Trouble {
                    trouble: Trouble::Check(_) | Trouble::NoLink(_) | Trouble::DeadPort(_),
                    ..
                }
        )
    }

    /// The time after which an everyday fault ends by itself, or zero.
    pub(crate) const fn length(&self) -> Duration {
        match self {
            Self::KillProcess { down, .. }
            | Self::KillHost { down, .. }
            | Self::Leave { down, .. } => *down,
            Self::Pause { span, .. } | Self::Blip(span) => *span,
            _ => Duration::ZERO,
        }
    }

    /// How long the other nodes wait for the end of the fault.
    pub(crate) const fn patience(&self) -> Duration {
        Duration::from_secs(if matches!(self, Self::GitAway { .. } | Self::DiskHangs(_)) {
            60
        } else {
            0
        })
    }
}

/// Rates and sizes of the faults in an episode.
#[derive(Debug, Clone)]
pub(super) struct FaultRates {
    pub loss: u32,
    pub twice: u32,
    pub late: u32,
    pub late_by: Duration,
    /// The time that each datagram takes at least.
    pub latency: Duration,
    /// Further loss of multicast, in per mille.
    pub multicast_loss: u32,
    /// Average time between two faults.
    pub every: Duration,
    /// Chance in per mille that a view change triggers a fault.
    pub aimed: u32,
    /// The weight of each kind.
    weights: [u64; 18],
    pub span: Duration,
}

impl FaultRates {
    pub(crate) fn draw(random: &mut Random, loss: Option<u32>) -> Self {
        let drawn = match random.below(5) {
            0 | 1 => 0,
            2 | 3 => random.between(1, 60) as u32,
            _ => random.between(50, 250) as u32,
        };
        let mut weights = [0; 18];
        for weight in &mut weights {
            // Some kinds are absent from an episode, and some dominate it.
            *weight = [0, 1, 1, 3, 8][random.pick(5)];
        }
        if weights.iter().sum::<u64>() == 0 {
            weights[0] = 1;
        }
        Self {
            loss: loss.unwrap_or(drawn),
            twice: [0, 0, 20, 200][random.pick(4)],
            late: [0, 0, 10, 100][random.pick(4)],
            late_by: Duration::from_millis(random.between(2, 400)),
            latency: Duration::from_millis([0, 0, 0, 0, 5, 20][random.pick(6)]),
            multicast_loss: [0, 0, 0, 300][random.pick(4)],
            every: Duration::from_millis([80, 300, 1000, 3000, 8000][random.pick(5)]),
            aimed: [0, 50, 200, 500][random.pick(4)],
            weights,
            span: Duration::from_secs(random.between(10, 90)),
        }
    }

    /// Time until the next fault.
    pub(crate) fn next_in(&self, random: &mut Random) -> Duration {
        Duration::from_micros(random.between(1, self.every.as_micros() as u64 * 2))
    }

    /// A fault of this node, or of the whole cluster.
    pub(crate) fn fault(
        &self,
        random: &mut Random,
        node: usize,
        nodes: usize,
        vips: usize,
    ) -> Fault {
        let mut at = random.below(self.weights.iter().sum());
        let kind = self.weights.iter().position(|weight| {
            let here = at < *weight;
            at = at.saturating_sub(*weight);
            here
        });
        let down =
            Duration::from_millis([60, 180, 400, 2000, 9000][random.pick(5)] + random.below(300));
        let coin = random.below(2) == 0;
        match kind.unwrap_or(0) {
            0 => Fault::KillProcess { node, down },
            1 => Fault::KillHost { node, down },
            2 => Fault::KillAll { down },
            3 | 4 => {
                let span = Duration::from_millis(
                    [5, 40, 120, 170, 400, 3000][random.pick(6)] + random.below(60),
                );
                Fault::Pause { node, span, in_step: coin }
            }
            5 => Fault::Cut(vec![(node, random.pick(nodes))]),
            6 => Fault::isolation(random, node, nodes),
            7 => {
                // The nodes split into two groups, sometimes in one direction only.
                let one_way = random.below(3) == 0;
                let side: Vec<bool> = (0..nodes).map(|_| random.below(2) == 0).collect();
                Fault::Cut(links(nodes, |from, to| {
                    side[from] != side[to] && (!one_way || side[from])
                }))
            }
            8 => Fault::Mend(links(nodes, |_, _| true)),
            9 => Fault::Commit,
            10 => Fault::SetChange,
            11 => Fault::Leave { node, down: down + Duration::from_millis(300) },
            12 => Fault::Reinstall { node, down: down + Duration::from_secs(1) },
            13 => Fault::Trouble { node, trouble: Trouble::Check(random.pick(CHECKS)), on: coin },
            14 => match random.below(8) {
                0 | 1 => Fault::Drain { node, on: coin },
                2 | 3 => Fault::Trouble {
                    node,
                    trouble: Trouble::NoLink(random.pick(SEGMENTS)),
                    on: coin,
                },
                4 if coin => Fault::Trouble { node, trouble: Trouble::Withdrawn, on: true },
                4 => Fault::Flush(node),
                other => {
                    let trouble = [Trouble::Refusing, Trouble::Limited, Trouble::Occupied]
                        [other as usize - 5];
                    Fault::Trouble { node, trouble, on: coin }
                }
            },
            15 => match random.below(8) {
                0 => Fault::Stranger(random.pick(vips)),
                1..=3 => Fault::Freeze { node, span: down },
                _ => Fault::Hiccup(down.min(Duration::from_secs(3))),
            },
            16 => Fault::OtherBuild { node, down: down + Duration::from_millis(300) },
            _ => match random.below(5) {
                0 | 1 => Fault::Hold(coin),
                2 | 3 => Fault::WaitingCommit { soaks: coin },
                _ => Fault::Rewrite,
            },
        }
    }
}
