//! The nodes that announce an address in MetalLB, which own it here.

use super::metallb::{ANNOUNCED, POOL, service};
use super::{assert_has, file, import_texts};

fn node(name: &str, last: u8, labels: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Node\nmetadata: {{name: {name}, labels: {{{labels}}}}}\nspec: {{{spec}}}\nstatus: {{addresses: [{{type: InternalIP, \
         address: 172.20.1.{last}}}]}}\n---\n"
    )
}

/// The nodes of one Service owned the address of another, whose advertisement names other nodes and
/// interfaces.
#[test]
fn services_choose_their_nodes() {
    let advertise = |app: &str, rest: &str| {
        let rest = format!("[shop], serviceSelectors: [{{matchLabels: {{app: {app}}}}}], {rest}");
        ANNOUNCED.replace("{name: shop}", &format!("{{name: {app}}}")).replace("[shop]", &rest)
    };
    let on = |node: &str| {
        format!("nodeSelectors: [{{matchLabels: {{kubernetes.io/hostname: {node}}}}}]")
    };
    let used = |app: &str, last: u8| {
        service(app, &format!("spec: {{type: LoadBalancer, loadBalancerIP: 172.20.1.{last}}}"))
    };
    let nodes = ["--nodes", "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103"];
    let services = [used("api", 3), used("dns", 4)].concat();
    let text = [
        POOL,
        &advertise("api", &on("a")),
        &advertise("dns", &(on("b") + ", interfaces: [lan0]")),
        &services,
    ]
    .concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &nodes);
    assert_has(
        file(&report, "pools/shop-api.yaml"),
        &["- 172.20.1.3\n", "metallb/shop-api: member"],
    );
    assert_has(file(&report, "pools/shop-dns.yaml"), &["- 172.20.1.4\n", "interfaces: [lan0]"]);
    assert_has(file(&report, "nodes/b.yaml"), &["metallb/shop-dns: member"]);
    assert_has(
        &report,
        &[
            "it became the pools shop-api, shop-dns",
            "git add pools/shop-api.yaml pools/shop-dns.yaml",
        ],
    );
    let same = [POOL, &advertise("api", &on("a")), &advertise("dns", &on("a")), &services].concat();
    let report = import_texts("metallb", &[("shop.yaml", &same)], &nodes);
    assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.3-172.20.1.4\n"]);
}

/// Nodes that the speakers' DaemonSet does not reach were named as today's owners.
#[test]
fn nodes_without_speaker_own_nothing() {
    let linux = "kubernetes.io/os: linux";
    let tainted = "taints: [{key: example.com/batch, value: only, effect: NoSchedule}]";
    let nodes = [
        node("a", 101, &format!("{linux}, lb: here"), ""),
        node(
            "b",
            102,
            &format!("{linux}, lb: here"),
            "taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]",
        ),
        node("c", 103, &format!("{linux}, lb: here"), tainted),
        node("d", 104, linux, ""),
        node("win", 105, "kubernetes.io/os: windows", ""),
    ];
    let text = [POOL, ANNOUNCED, &nodes.concat()].concat();
    let speaker = |pod: &str| {
        let meta = "apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: speaker, namespace: metallb-system}\n";
        format!("{text}{meta}spec: {{template: {{spec: {{{pod}}}}}}}\n")
    };
    let owners = |text: &str| {
        let report = import_texts("metallb", &[("shop.yaml", text)], &[]);
        assert!(!report.contains("nodes/win.yaml"), "{report}");
        let is_member = |node: &&str| {
            file(&report, &format!("nodes/{node}.yaml")).contains("metallb/shop: member")
        };
        let members: Vec<&str> = ["a", "b", "c", "d"].into_iter().filter(is_member).collect();
        (members.concat(), report)
    };
    let (members, report) = owners(&text);
    assert_eq!(members, "abd", "{report}");
    assert_has(
        &report,
        &[
            "Node c: MetalLB does not announce from it",
            "Node win: left out, as rendezvip and MetalLB need Linux",
        ],
    );
    assert_eq!(owners(&speaker("nodeSelector: {lb: here}")).0, "a");
    let tolerant = "nodeSelector: {lb: here}, tolerations: [{key: example.com/batch, value: only}]";
    assert_eq!(owners(&speaker(tolerant)).0, "ac");
    assert_eq!(
        owners(
            &(text.clone()
                + "speaker: {nodeSelector: {lb: here}, tolerations: [{operator: Exists}]}\n")
        )
        .0,
        "abc"
    );
}

/// No selector for real names matches the example nodes, and the report concluded that MetalLB
/// announces nothing.
#[test]
fn example_nodes_answer_no_selector() {
    let names = "{key: kubernetes.io/hostname, operator: NotIn, values: [store]}";
    for selector in
        ["{matchLabels: {kubernetes.io/hostname: a}}", &format!("{{matchExpressions: [{names}]}}")]
    {
        let advertisement =
            ANNOUNCED.replace("[shop]", &format!("[shop], nodeSelectors: [{selector}]"));
        let report =
            import_texts("metallb", &[("shop.yaml", &[POOL, &advertisement].concat())], &[]);
        assert_has(
            &report,
            &[
                "pool shop: its nodeSelectors choose nodes, and no file has the nodes",
                "`kubectl get nodes -o yaml`",
            ],
        );
        assert!(!report.contains("announces it from none"), "{report}");
    }
}

/// MetalLB heeds the label of control planes since 0.14, and the ConfigMap is older.
#[test]
fn old_versions_ignore_exclusion_label() {
    let label = "node.kubernetes.io/exclude-from-external-load-balancers: \"\"";
    let nodes =
        [node("a", 101, label, ""), node("b", 102, "zone: x", ""), node("c", 103, "zone: x", "")]
            .concat();
    let config = "configInline:\n  address-pools:\n  - {name: shop, protocol: layer2, addresses: [172.20.1.0/28]}\n";
    let report = import_texts("metallb", &[("old.yaml", &[&nodes, config].concat())], &[]);
    assert!(
        !report.contains("does not announce from it") && !report.contains("nodeSelector:"),
        "{report}"
    );
    let speaker = |version: &str| {
        let image = format!("[{{image: \"quay.io/metallb/speaker:{version}\"}}]");
        let text = format!(
            "kind: DaemonSet\nmetadata: {{name: speaker}}\nspec: {{template: {{spec: {{containers: {image}}}}}}}\n"
        );
        import_texts("metallb", &[("new.yaml", &[POOL, ANNOUNCED, &nodes, &text].concat())], &[])
    };
    assert_has(&speaker("v0.14.9"), &["Node a: MetalLB does not announce from it"]);
    assert!(!speaker("v0.13.12").contains("does not announce from it"));
}

/// Any node of the pool could get the address, also one without an endpoint of the Service.
#[test]
fn local_services_check_their_endpoints() {
    let local = |name: &str, last: u8, port: u16| {
        let spec = format!(
            "{{type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: {port}, loadBalancerIP: 172.20.1.{last}}}"
        );
        service(name, &format!("spec: {spec}"))
    };
    let nodes = ["--nodes", "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103"];
    let other = service("web", "spec: {type: LoadBalancer, loadBalancerIP: 172.20.1.5}");
    let text =
        [POOL, ANNOUNCED, &local("dns", 3, 31000), &local("mail", 4, 31001), &other].concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &nodes);
    assert_has(
        file(&report, "pools/shop-shop-dns.yaml"),
        &["- 172.20.1.3\n", "health: [{http: \"http://node:31000/healthz\""],
    );
    assert!(!file(&report, "pools/shop.yaml").contains("health"), "{report}");
    assert!(!report.contains("any node of the pool may own"), "{report}");
}
