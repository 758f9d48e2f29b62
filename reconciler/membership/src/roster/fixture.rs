//! A cluster for the tests of the roster, as its first node sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::decide::decide;
use super::decision::Decision;
use super::facts::{
    Authority, Facts, Leased, Liveness, LocalService, Machine, Past, Stored, Unleased,
};
use super::{Roster, Running, nodes_of};
use rendezvip_lease::Configuration;
use rendezvip_manifest::desired::{Cluster, Desired};
use rendezvip_manifest::{SourceFile, load};
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

pub(super) fn name(number: u8) -> NodeName {
    NodeName::new(&format!("n{number:03}")).unwrap()
}

pub(crate) fn names(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<NodeName> {
    numbers.into_iter().map(name).collect()
}

pub(super) fn address(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

/// An address of the pool.
pub(super) fn vip(number: u8) -> Vip {
    Vip::new([10, 0, 1, number].into()).unwrap()
}

/// Manifests with this value of `nodesFrom.kubernetes`, and a pool with this field.
pub(crate) fn manifests(selector: &str, field: &str) -> Arc<Desired> {
    let head = "apiVersion: rendezvip/v1\nmetadata: {name: lab}\nkind:";
    let text = format!(
        "{head} Cluster\nspec: {{nodesFrom: {{kubernetes: {selector}}}}}\n---\n\
         {head} VipPool\nspec: {{addresses: [10.0.1.0-10.0.1.39], services: {{}}, {field}}}\n"
    );
    let loaded = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }]);
    assert_eq!(loaded.diagnostics, []);
    Arc::new(loaded.desired.unwrap())
}

pub(crate) struct World {
    pub facts: Facts,
}

impl World {
    /// Nodes that have just started for the first time.
    pub(crate) fn blank(size: u8) -> Self {
        let facts = Facts {
            me: name(1),
            bind: "0.0.0.0:7847".parse().unwrap(),
            newest: manifests("{}", "partition: available"),
            has_held_manifests: false,
            activated: None,
            roster: None,
            past: Past::Clean,
            stored: Stored::Missing,
            unchanged_for: Duration::ZERO,
            machines: Arc::default(),
            local_services: Arc::default(),
            gossip: BTreeMap::new(),
            heard: names([1]),
            authority: Authority::Unleased(Unleased::default()),
        };
        let mut world = Self { facts };
        for number in 1..=size {
            world.start(number);
        }
        world
    }

    pub(crate) fn running(size: u8) -> Self {
        let mut world = Self::blank(size);
        assert!(world.write());
        world.settle();
        world
    }

    pub(crate) fn roster(&self) -> &Roster {
        self.facts.roster.as_ref().unwrap()
    }

    pub(crate) fn seats(&self) -> Vec<u8> {
        self.roster().seats.keys().map(|name| name.as_str()[1..].parse().unwrap()).collect()
    }

    pub(crate) fn leased(&mut self) -> &mut Leased {
        let Authority::Leased(leased) = &mut self.facts.authority else { panic!("no lease") };
        leased
    }

    pub(crate) fn machine(&mut self, number: u8) -> &mut Machine {
        Arc::make_mut(&mut self.facts.machines).get_mut(&name(number)).unwrap()
    }

    pub(crate) fn label(&mut self, number: u8, key: &str) {
        self.machine(number).labels.insert(key.to_owned(), "a".to_owned());
    }

    /// The Local Service with the address of this number, which is created if it is missing.
    pub(crate) fn service(&mut self, number: u8) -> &mut LocalService {
        let services = Arc::make_mut(&mut self.facts.local_services);
        let name = format!("shop/s{number}");
        let known = services.iter().position(|service| service.name == name);
        let at = known.unwrap_or_else(|| {
            services.push(LocalService {
                name,
                addresses: vec![vip(number)],
                ..Default::default()
            });
            services.len() - 1
        });
        &mut services[at]
    }

    /// Creates a Node, and starts its daemon.
    pub(crate) fn start(&mut self, number: u8) {
        let machine = Machine {
            uid: number.to_string(),
            created: number.into(),
            addresses: vec![address(number)],
            labels: BTreeMap::new(),
            is_marked: false,
            is_unready: false,
            is_excluded: false,
        };
        Arc::make_mut(&mut self.facts.machines).insert(name(number), machine);
        let liveness =
            Liveness { is_alive: true, lasted: Duration::ZERO, is_blank: true, has_lease: false };
        self.facts.gossip.insert(name(number), liveness);
    }

    pub(crate) fn kill(&mut self, number: u8) {
        let liveness =
            Liveness { is_alive: false, lasted: Duration::ZERO, is_blank: false, has_lease: false };
        self.facts.gossip.insert(name(number), liveness);
        self.facts.heard.remove(&name(number));
    }

    pub(crate) fn switch_off(&mut self, number: u8) {
        self.kill(number);
        self.machine(number).is_unready = true;
    }

    pub(crate) fn delete(&mut self, number: u8) {
        Arc::make_mut(&mut self.facts.machines).remove(&name(number));
    }

    pub(crate) fn lose_quorum(&mut self) {
        let voters = self.leased().voters.names();
        self.facts.authority = Authority::Unleased(Unleased { voters, ..Unleased::default() });
    }

    /// Activates manifests that declare the seats.
    pub(crate) fn declare_nodes(&mut self) {
        let Desired { cluster, nodes, pools, .. } = Desired::clone(&self.leased().in_force);
        let cluster = Cluster { nodes_from: None, ..cluster };
        self.facts.newest = Arc::new(Desired::new(cluster, nodes, pools));
        self.leased().in_force = self.facts.newest.clone();
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        let time = Duration::from_secs(seconds);
        self.facts.unchanged_for += time;
        for liveness in self.facts.gossip.values_mut() {
            liveness.lasted += time;
        }
        if let Authority::Unleased(unleased) = &mut self.facts.authority {
            unleased.without_quorum += time;
        }
    }

    /// Stores the next roster, and returns whether there was one.
    pub(crate) fn write(&mut self) -> bool {
        let (Decision::Write(next) | Decision::Recover(next, _)) = decide(&self.facts) else {
            return false;
        };
        if next.changes.last().is_some_and(|change| change.serial == next.serial) {
            self.facts.unchanged_for = Duration::ZERO;
        }
        self.facts.roster = Some(Arc::from(next));
        self.facts.stored = Stored::Current;
        true
    }

    /// Lets a view adopt the roster.
    pub(crate) fn follow(&mut self) {
        let seats = self.roster().seats.clone();
        let current = Arc::new(seats.keys().cloned().collect::<BTreeSet<_>>());
        let number = match &self.facts.authority {
            Authority::Leased(it) if it.voters.current == current => it.voters.number,
            Authority::Leased(it) => it.voters.number + 2,
            Authority::Unleased(_) => 2,
        };
        let desired = self.facts.newest.clone();
        let (level, traffic) = match &self.facts.authority {
            Authority::Leased(it) => (it.level, it.traffic.clone()),
            Authority::Unleased(_) => (Level::OWN, BTreeMap::new()),
        };
        self.facts.heard = current.iter().filter(|it| self.facts.is_alive(it)).cloned().collect();
        self.facts.authority = Authority::Leased(Leased {
            in_force: Arc::new(desired.with_nodes(nodes_of(&seats))),
            running: Some(Running { revision: Revision::Directory(desired.digest), desired }),
            voters: Configuration { number, current, next: None },
            members: self.facts.heard.clone(),
            is_settled: true,
            level,
            traffic,
        });
    }

    /// Continues until the roster is at rest.
    pub(crate) fn settle(&mut self) {
        for _ in 0..100 {
            self.follow();
            if !self.write() {
                return;
            }
        }
        panic!("the roster keeps changing: {:#?}", self.roster().changes);
    }
}
