//! The outcome of each field of MetalLB's resources, up to version 0.15, and of the parts of
//! Kubernetes that MetalLB heeds.

use crate::outcome::Outcome::{Differs, Idle, Kept, Lost};
use crate::outcome::{Row, row};

/// `spec` of an `IPAddressPool`.
pub(crate) const POOL: &str = "IPAddressPool";
/// `spec` of an `L2Advertisement`.
pub(crate) const ADVERTISEMENT: &str = "L2Advertisement";
/// `spec` of an `AddressPool`, which MetalLB had until 0.14.
pub(crate) const OLD_POOL: &str = "AddressPool";
/// A pool in the ConfigMap of MetalLB before 0.13.
pub(crate) const CONFIG: &str = "ConfigMap, configInline (before 0.13)";

/// The fields that only pools with `services` carry over.
pub(crate) const ASSIGNING: [&str; 3] = ["autoAssign", "auto-assign", "serviceAllocation"];
/// The fate of [`ASSIGNING`] in other pools.
pub(crate) const ASSIGNS: &str =
    "only pools imported with --services assign addresses; keep MetalLB's controller for that";

const AUTO_ASSIGN: &str = "with `--services`: `services.autoAssign`";
const BGP: &str = "rendezvip has no BGP; keep MetalLB for it";
const NO_SPEAKER: &str = "nodes without a speaker own no VIP of these pools";
const SOME_NODES: &str = "the report says so; select the nodes with `nodeSelector` in the pools";

/// The fate of MetalLB's list of interfaces to leave out.
pub(crate) const EXCLUDED_INTERFACES: &str = "a node announces a VIP only on an interface with an \
    address of its subnet, so none needs to be excluded";

/// All fields.
pub(crate) const SETTINGS: &[Row] = &[
    row(
        POOL,
        "addresses",
        Kept(
            "`addresses`: those of Services, or the whole pool if the files have no Service; with \
             `--services`, whole ranges of up to 1,024 addresses, and a part of larger ones",
        ),
    ),
    row(POOL, "avoidBuggyIPs", Kept("`avoidBuggyIPs`")),
    row(POOL, "autoAssign", Kept(AUTO_ASSIGN)),
    row(
        POOL,
        "serviceAllocation",
        Kept(
            "with `--services`: `services.namespaces`, `selectors` and `priority`; \
             `namespaceSelectors` that do not only name namespaces are \"Solve first\"",
        ),
    ),
    row(ADVERTISEMENT, "ipAddressPools, ipAddressPoolSelectors", Kept("a `VipPool` for each pool")),
    row(ADVERTISEMENT, "nodeSelectors", Kept("a label on the selected nodes, and `nodeSelector`")),
    row(ADVERTISEMENT, "interfaces", Kept("`interfaces`")),
    row(
        ADVERTISEMENT,
        "preferredNodeSelectors",
        Kept("`prefer`, with the nodes in the order of their weights"),
    ),
    row(
        ADVERTISEMENT,
        "serviceSelectors",
        Kept(
            "addresses of other Services are left out, and Services with other nodes or \
             interfaces get their own `VipPool`; without Services in the files, or with \
             `--services`, the report says so",
        ),
    ),
    row(OLD_POOL, "addresses", Kept("`addresses`")),
    row(OLD_POOL, "protocol", Kept("pools with `layer2`; MetalLB keeps those with `bgp`")),
    row(OLD_POOL, "autoAssign", Kept(AUTO_ASSIGN)),
    row(OLD_POOL, "bgpAdvertisements", Lost(BGP)),
    row(CONFIG, "address-pools, name, addresses, avoid-buggy-ips", Kept("a `VipPool`")),
    row(CONFIG, "protocol", Kept("pools with `layer2`; MetalLB keeps those with `bgp`")),
    row(CONFIG, "auto-assign", Kept(AUTO_ASSIGN)),
    row(CONFIG, "bgp-advertisements, peers, bgp-communities, bfd-profiles", Lost(BGP)),
    row("Other resources", "BGPPeer, BGPAdvertisement, BFDProfile, Community", Lost(BGP)),
    row(
        "Other resources",
        "MetalLB: spec.nodeSelector, MetalLB: spec.speakerTolerations, DaemonSet speaker",
        Kept(NO_SPEAKER),
    ),
    row("Other resources", "MetalLB: spec.speakerConfig.affinity", Lost(SOME_NODES)),
    row(
        "Other resources",
        "patches of kustomize",
        Lost("the report says so; import the output of `kustomize build`"),
    ),
    row("Other resources", "ServiceL2Status", Kept("today's owner of each VIP in the report")),
    row("Other resources", "ServiceBGPStatus, ConfigurationState", Idle),
    row(
        "Other resources",
        "ConfigMap metallb-excludel2, speaker.excludeInterfaces",
        Differs(EXCLUDED_INTERFACES),
    ),
    row(
        "Service",
        "status.loadBalancer, spec.loadBalancerIP, metallb.io/loadBalancerIPs",
        Kept("the addresses in use"),
    ),
    row(
        "Service",
        "spec.loadBalancerClass",
        Kept(
            "Services of other load balancers are left out; with `--services`, `kubernetes.class`",
        ),
    ),
    row("Service", "metallb.io/address-pool, metallb.io/allow-shared-ip", Idle),
    row(
        "Service",
        "spec.externalTrafficPolicy: Local, spec.healthCheckNodePort",
        Kept(
            "a `VipPool` of its own, whose check asks `healthCheckNodePort` for an endpoint on \
             the node; with `--services`, the nodes watch the endpoints",
        ),
    ),
    row("EndpointSlice", "endpoints", Kept("with `--helm`: the number of Nodes that need a seat")),
    row("Node", "InternalIP", Kept("`address`")),
    row("Node", "spec.taints", Kept(NO_SPEAKER)),
    row("Node", "kubernetes.io/os", Kept("nodes without Linux are left out")),
    row(
        "Node",
        "node.kubernetes.io/exclude-from-external-load-balancers",
        Kept("the node owns no VIP of these pools, unless MetalLB is older than 0.14"),
    ),
    row(
        "Helm values",
        "configInline",
        Kept("like the ConfigMap, also inside of an `Application` or a `HelmRelease`"),
    ),
    row(
        "Helm values",
        "speaker.nodeSelector, speaker.tolerations, speaker.tolerateMaster, \
         speaker.ignoreExcludeLB",
        Kept(NO_SPEAKER),
    ),
    row("Helm values", "speaker.affinity", Lost(SOME_NODES)),
];
