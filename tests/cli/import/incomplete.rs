//! Files that lack something, or that something else changes later.

use super::metallb::{ANNOUNCED, POOL, service};
use super::{assert_has, file, import_texts};

const NODES: [&str; 2] = ["--nodes", "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103"];

/// The Service that every cluster has in its namespace `default`.
pub(super) const KUBERNETES: &str = "kind: Service\nmetadata: {name: kubernetes, namespace: default, uid: k}\nspec: {type: ClusterIP}\n---\n";

fn live(name: &str, last: u8) -> String {
    service(
        name,
        &format!(
            "spec: {{type: LoadBalancer}}\nstatus: {{loadBalancer: {{ingress: [{{ip: 172.20.1.{last}}}]}}}}"
        ),
    )
}

/// `kubectl get services` without `-A` lists one namespace. The addresses of the others were lost
/// without a word.
#[test]
fn one_namespace_is_no_cluster() {
    let other = POOL.replace("shop", "office").replace("172.20.1", "172.20.2");
    let text =
        [POOL, &other, ANNOUNCED, &ANNOUNCED.replace("shop", "office"), &live("web", 5)].concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &NODES);
    assert_has(file(&report, "pools/shop.yaml"), &["addresses:\n    - 172.20.1.5\n"]);
    assert_has(file(&report, "pools/office.yaml"), &["- 172.20.2.0/28"]);
    assert_has(
        &report,
        &["Solve first", "other addresses of pool shop: no owner: the files lack Services"],
    );
    let report = import_texts("metallb", &[("shop.yaml", &(text + KUBERNETES))], &NODES);
    assert_has(&report, &["Ready to migrate", "pool office: no Service uses it"]);
}

/// `kubectl get … >> file` joins two lists to one mapping, and the second one disappeared.
#[test]
fn joined_outputs_are_refused() {
    let pools = "kind: List\nitems:\n- kind: IPAddressPool\n  metadata: {name: shop}\n  spec: {addresses: [172.20.1.0/28]}\n";
    let joined = pools.to_owned()
        + "kind: List\nitems:\n- kind: L2Advertisement\n  metadata: {name: shop}\n";
    let report = import_texts("metallb", &[("all.yaml", &joined)], &NODES);
    assert_has(
        &report,
        &["error[RV0650]: all.yaml:6: a second object begins without `---`", "into its own file"],
    );
    let twice = POOL.replace("spec: {", "spec: {avoidBuggyIPs: true, avoidBuggyIPs: false, ");
    let report = import_texts("metallb", &[("shop.yaml", &twice)], &NODES);
    assert_has(&report, &["shop.yaml:4: key `avoidBuggyIPs` is there twice"]);
}

/// Some templates are YAML by accident, and their placeholders disappeared.
#[test]
fn placeholders_are_refused() {
    let text = POOL.replace("[172.20.1.0/28]", "\n  - 172.20.1.0/28\n  - {{ .Values.more }}\n  ");
    let text = text.replace("spec: {", "spec:\n  ").replace("\n  }", "\n");
    let report = import_texts("metallb", &[("shop.yaml", &text)], &NODES);
    assert_has(
        &report,
        &["error[RV0650]: shop.yaml is a template: line 7 has a placeholder", "helm template"],
    );
    let odd = POOL.replace("[172.20.1.0/28]", "[172.20.1.0/28, {from: 172.20.1.20}]");
    let report = import_texts("metallb", &[("shop.yaml", &odd)], &NODES);
    assert_has(
        &report,
        &["Solve first", "an entry of pool shop: no owner: neither a range nor a CIDR"],
    );
}

/// A Service that asks for no address has a traffic policy as well.
#[test]
fn local_traffic_needs_no_address() {
    let local = service("web", "spec: {type: LoadBalancer, externalTrafficPolicy: Local}");
    let report =
        import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED, &local].concat())], &NODES);
    assert_has(
        &report,
        &[
            "externalTrafficPolicy of Service web: MetalLB announces only from nodes with an endpoint",
        ],
    );
    // No file has the endpoints, so the owner of today is unknown.
    let fixed = local.replace("Local", "Local, loadBalancerIP: 172.20.1.5");
    let report =
        import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED, &fixed].concat())], &NODES);
    assert_has(&report, &["no file says who owns 1 VIP today"]);
}

/// The report said that a Kustomization is not MetalLB's, and named the addresses from before its
/// patches.
#[test]
fn patches_are_reported() {
    let kustomization = |patch: &str| {
        let text = format!(
            "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\npatches:\n{patch}"
        );
        import_texts(
            "metallb",
            &[("shop.yaml", &[POOL, ANNOUNCED].concat()), ("kustomization.yaml", &text)],
            &NODES,
        )
    };
    let operation =
        "  patch: |-\n    - {op: replace, path: /spec/addresses, value: [172.20.1.77/32]}\n";
    let report =
        kustomization(&format!("- target: {{kind: IPAddressPool, name: shop}}\n{operation}"));
    assert_has(
        &report,
        &[
            "kustomization.yaml:4: IPAddressPool shop: a patch changes it",
            "Solve first",
            "`kustomize build`",
        ],
    );
    let merged = "- patch: |-\n    apiVersion: metallb.io/v1beta1\n    kind: L2Advertisement\n    metadata: {name: shop}\n    spec: {interfaces: \
                  [lan0]}\n";
    assert_has(
        &kustomization(merged),
        &["kustomization.yaml:4: L2Advertisement shop: a patch changes it"],
    );
    assert_has(&kustomization("- path: lan.yaml\n"), &["the import ignores the patch in lan.yaml"]);
    let renamed = kustomization("  []\nnamePrefix: lan-\n");
    assert_has(
        &renamed,
        &["kustomization.yaml:5: namePrefix of the Kustomization: the import ignores it"],
    );
    let report = kustomization(&format!("- target: {{kind: Deployment, name: web}}\n{operation}"));
    assert_has(&report, &["Ready to migrate", "are skipped: Kustomization"]);
}

/// The cluster's list has the address of a Service whose manifest has none.
#[test]
fn clusters_complete_repositories() {
    let asks = service("web", "spec: {type: LoadBalancer}");
    let text = [POOL, ANNOUNCED, &asks, &live("web", 5)].concat();
    for text in [
        text.clone() + KUBERNETES,
        text.replace("name: web, namespace: shop", "name: web") + KUBERNETES,
    ] {
        let report = import_texts("metallb", &[("shop.yaml", &text)], &NODES);
        assert_has(file(&report, "pools/shop.yaml"), &["addresses:\n    - 172.20.1.5\n"]);
        assert_has(&report, &["Ready to migrate"]);
        assert!(!report.contains("Service web"), "{report}");
    }
}

/// A copy or a `kubectl get` that failed leaves such a file.
#[test]
fn empty_file_among_others_is_refused() {
    let conf = "vrrp_instance web {\n interface eth0\n virtual_router_id 1\n virtual_ipaddress {\n 172.20.1.5\n }\n}\n";
    let yaml = [POOL, ANNOUNCED].concat();
    for (from, files) in [
        ("keepalived", [("a.conf", conf), ("b.conf", "\n")]),
        ("metallb", [("a.yaml", &yaml), ("b.yaml", "")]),
    ] {
        assert_has(
            &import_texts(from, &files, &NODES),
            &["exit: 1", &format!("{} is empty", files[1].0)],
        );
    }
}
