//! Finds the reasons why the nodes would not serve the addresses that Services have today.

use std::collections::{BTreeMap, BTreeSet};

use super::Step;
use crate::shared::cells;
use crate::shared::kubernetes::kubectl::Kubectl;
use crate::shared::kubernetes::nodes::{self, EXCLUDE_LABEL, Node};
use crate::shared::kubernetes::platform::{Platform, Proxy, STRICT_ARP};
use crate::shared::kubernetes::services::{self, Address, Endpoints};
use crate::workstation::seats;
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot, VipState};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// A node with one of these notes takes no new address.
const BLOCKING: [Reason; 3] = [Reason::ApiServer, Reason::KubeProxy, Reason::Drained];

/// The manifests, and the objects of Kubernetes.
pub(super) struct Facts {
    desired: Desired,
    settings: Kubernetes,
    nodes: Vec<Node>,
    proxy: Proxy,
    /// The addresses to check, each with its pool.
    addresses: Vec<(Address, Option<PoolName>)>,
    endpoints: Endpoints,
}

impl Facts {
    /// Without `pools`, addresses outside all pools count too, unless they have another class.
    pub(super) fn read(
        kubectl: &Kubectl,
        desired: Desired,
        settings: Kubernetes,
        pools: &[PoolName],
    ) -> Result<Self, Failure> {
        let nodes = nodes::list(kubectl, None)?;
        let platform = Platform::read(kubectl);
        if !platform.unread.is_empty() {
            let message = format!("kubectl cannot list {}", some(&platform.unread, 3));
            return Err(super::unsafe_step(message, "use an account that may list them"));
        }
        let mut addresses = Vec::new();
        for address in services::addresses(kubectl)? {
            let pool = desired.pools.iter().find(|(_, it)| it.addresses.contains(&address.vip));
            let is_meant = match pool {
                Some((name, _)) => pools.is_empty() || pools.contains(name),
                None => pools.is_empty() && address.class == settings.class,
            };
            if is_meant {
                addresses.push((address, pool.map(|(name, _)| name.clone())));
            }
        }
        let proxy = platform.proxy(&nodes);
        Ok(Self {
            desired,
            settings,
            nodes,
            proxy,
            addresses,
            endpoints: Endpoints::read(kubectl)?,
        })
    }

    pub(super) fn vips(&self) -> usize {
        self.addresses.iter().map(|(address, _)| address.vip).collect::<BTreeSet<_>>().len()
    }

    /// Each obstacle with its remedy, and the Services that it affects.
    pub(super) fn obstacles(
        &self,
        status: &Snapshot,
        step: Step,
    ) -> BTreeMap<String, BTreeSet<&str>> {
        let mut obstacles = BTreeMap::<_, BTreeSet<&str>>::new();
        let seated = seats::of_status(self.desired.clone(), status);
        for (address, pool) in &self.addresses {
            if let Err(obstacle) = self.check(address, pool.as_ref(), &seated, status, step) {
                obstacles.entry(obstacle).or_default().insert(&address.service);
            }
        }
        obstacles
    }

    fn check(
        &self,
        address: &Address,
        pool: Option<&PoolName>,
        seated: &Desired,
        status: &Snapshot,
        step: Step,
    ) -> Result<(), String> {
        let Some(name) = pool else {
            return Err(format!("no pool has {}; add the address to one", address.vip));
        };
        let pool = &self.desired.pools[name];
        self.check_cluster(seated, status)?;
        if address.class != self.settings.class {
            return Err("the loadBalancerClass differs from `kubernetes.class`".to_owned());
        }
        if let Some(services) = &pool.services
            && !services.serves(&address.service)
        {
            return Err(format!("`services.namespaces` of pool {name} lacks the namespace"));
        }
        self.check_owners(address, pool, seated, status)?;
        if step == Step::Push {
            return Ok(());
        }
        if pool.is_on_demand() && !status.usage.contains_key(name) {
            return Err(format!("the nodes do not run pool {name}; push it"));
        }
        // No load balancer announces a Service without endpoints.
        if self.endpoints.nodes(address).is_none() {
            return Ok(());
        }
        if status.known_services().iter().any(|it| it.is_stranded && it.name == address.service) {
            let cause = "the owner of a shared address has no endpoint for the Service";
            return Err(format!("{cause}; see `kubectl describe service`"));
        }
        check_served(address.vip, status, step)
    }

    fn check_cluster(&self, seated: &Desired, status: &Snapshot) -> Result<(), String> {
        if seats::are_unknown(seated) {
            return Err("the status has no roster; see `rendezvip status` on a node".to_owned());
        }
        // The validation of the manifests knows only the addresses of declared nodes.
        for (name, node) in &seated.nodes {
            if let Ok(vip) = Vip::new(node.address.ip())
                && seated.pools.values().any(|pool| pool.addresses.contains(&vip))
            {
                return Err(format!("{vip} is the address of {name}; remove it from its pool"));
            }
        }
        let alive = status.members.iter().filter(|it| it.state == MemberState::Alive).count();
        if alive < seated.quorum() {
            return Err("the nodes have no quorum; see `rendezvip status --repo .`".to_owned());
        }
        match self.proxy {
            Proxy::AnswersArp => Err(STRICT_ARP.to_owned()),
            Proxy::Absent(reason) if self.settings.wait_for_kube_proxy => {
                Err(format!("{reason}; set `kubernetes.waitForKubeProxy: false`"))
            }
            _ => Ok(()),
        }
    }

    /// Passes if one node can serve the address. Otherwise, gives the cause of the first node.
    fn check_owners(
        &self,
        address: &Address,
        pool: &Pool,
        seated: &Desired,
        status: &Snapshot,
    ) -> Result<(), String> {
        let local_pods = if address.is_local { self.endpoints.nodes(address) } else { None };
        let mut first_cause = None;
        for (name, node) in &seated.nodes {
            let has_pod = local_pods.is_none_or(|nodes| nodes.contains(name.as_str()));
            if !pool.selects(node) || node.weight == 0 || node.cordon || !has_pod {
                continue;
            }
            let member = status.members.iter().find(|member| member.node == *name);
            let result =
                self.check_node(name).and_then(|()| check_member(member, pool, address.vip));
            let Err(cause) = result else { return Ok(()) };
            first_cause.get_or_insert(format!("no node can serve; {name}: {cause}"));
        }
        let without_candidate = match local_pods {
            Some(_) if seated.has_roster() => {
                "the traffic policy is Local, and no pod runs on a node of the pool with a seat; \
                 move a pod, or change `nodesFrom`"
            }
            Some(_) => {
                "the traffic policy is Local, and no pod runs on a node of the pool; move a pod, \
                 or declare its node"
            }
            None => "no node may own the pool; check `nodeSelector`, `weight` and `cordon`",
        };
        Err(first_cause.unwrap_or_else(|| without_candidate.to_owned()))
    }

    fn check_node(&self, name: &NodeName) -> Result<(), String> {
        let Some(node) = self.nodes.iter().find(|node| node.name == name.as_str()) else {
            return Err("Kubernetes has no Node of this name".to_owned());
        };
        if self.desired.has_roster() && !self.desired.selects(&node.labels) {
            return Err("`nodesFrom` does not select the Node; label it".to_owned());
        }
        if node.is_network_unavailable {
            return Err("the Node has the condition NetworkUnavailable".to_owned());
        }
        if node.has_exclude_label() && !self.settings.ignore_exclude_label {
            return Err(format!(
                "the Node has the label {EXCLUDE_LABEL}; remove it, or set \
                 `kubernetes.ignoreExcludeLabel: true`"
            ));
        }
        Ok(())
    }
}

/// Judges by the daemon's own report.
fn check_member(member: Option<&MemberStatus>, pool: &Pool, vip: Vip) -> Result<(), String> {
    let Some(member) = member.filter(|member| member.state == MemberState::Alive) else {
        return Err("the daemon does not run".to_owned());
    };
    if let Some(note) = member.notes().find(|note| BLOCKING.contains(&note.reason)) {
        return Err(note.message.clone());
    }
    if member.subnets.is_empty() {
        return Err("the node takes no VIPs; run `rendezvip doctor` there".to_owned());
    }
    let address = vip.address();
    if let Some(prefixes) = &member.allowed_prefixes
        && !prefixes.iter().any(|prefix| prefix.contains(&address))
    {
        return Err("`allow.prefixes` of the node configuration lacks the address".to_owned());
    }
    let has_interface = if pool.interfaces.is_empty() {
        member.subnets.values().flatten().any(|subnet| subnet.contains(&address))
    } else {
        pool.interfaces.iter().any(|name| member.subnets.contains_key(name))
    };
    if !has_interface {
        return Err("no interface fits the address; name one in the pool's `interfaces`".to_owned());
    }
    Ok(())
}

fn check_served(vip: Vip, status: &Snapshot, step: Step) -> Result<(), String> {
    let Some(row) = status.vips.iter().find(|row| row.vip == vip) else {
        return Err(format!("no node serves {vip}; push its pool"));
    };
    let note = cells::note(row);
    // A speaker on an undeclared node answers until the release. The note has its MAC address.
    let is_claimed = matches!(row.state, VipState::Refused | VipState::Conflict) && has_mac(&note);
    if row.state == VipState::Held || (step == Step::Release && is_claimed) {
        return Ok(());
    }
    Err(format!("{vip} is {}: {note}; see `kubectl describe service`", row.state))
}

fn has_mac(text: &str) -> bool {
    let mut words = text.split(|sign: char| !sign.is_ascii_hexdigit() && sign != ':');
    words.any(|word| word.split(':').map(str::len).eq([2; 6]))
}
