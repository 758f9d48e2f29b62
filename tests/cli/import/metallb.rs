//! MetalLB's objects, as `kubectl`, Helm, kustomize and people write them.

use super::incomplete::KUBERNETES;
use super::{assert_has, file, import_texts};

pub(super) const POOL: &str = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: shop}\n\
                    spec: {addresses: [172.20.1.0/28]}\n---\n";

/// The selector leaves out nodes by a label, and names on the command line come without labels.
#[test]
fn selectors_without_labels_are_reported() {
    let advertisement = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: shop}\nspec:\n  nodeSelectors:\n  \
                         - matchExpressions:\n    - {key: edge.example/drained, operator: DoesNotExist}\n";
    let nodes = ["--nodes", "a=172.20.0.1,b=172.20.0.2,c=172.20.0.3"];
    let report =
        import_texts("metallb", &[("shop.yaml", &(POOL.to_owned() + advertisement))], &nodes);
    assert_has(&report, &["no file has those of a, b, c", "no file says who owns 16 VIPs today"]);
    assert!(!report.contains("stay on their nodes"), "{report}");
}

/// A Service in a repository has no status. It requests its addresses in a field or an annotation.
#[test]
fn services_ask_for_their_addresses() {
    let advertisement =
        "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: shop}\n---\n";
    let by_field = "apiVersion: v1\nkind: Service\nmetadata: {name: one}\nspec: {type: LoadBalancer, loadBalancerIP: 172.20.1.5}\n---\n";
    let by_annotation = "apiVersion: v1\nkind: Service\nmetadata:\n  name: two\n  annotations: {metallb.io/loadBalancerIPs: \"172.20.1.8, \
                         172.20.1.9\"}\nspec: {type: LoadBalancer}\n";
    let text = [POOL, advertisement, by_field, by_annotation].concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
    assert_has(
        file(&report, "pools/shop.yaml"),
        &["addresses:\n    - 172.20.1.5\n    - 172.20.1.8-172.20.1.9\n"],
    );
}

/// A repository holds at most 65,536 VIPs, so the importer leaves out the widest range.
#[test]
fn widest_range_leaves_first() {
    let pool = POOL.replace("172.20.1.0/28", "\"fd20::/112\", 172.20.1.0/28");
    let report = import_texts("metallb", &[("shop.yaml", &pool)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["addresses:\n    - 172.20.1.0/28\n"]);
    assert_has(&report, &["fd20::/112: left out, as a repository holds at most 65536 VIPs"]);
    let pool = POOL.replace("172.20.1.0/28", "10.0.0.0/8, 172.20.1.0/28");
    let report = import_texts("metallb", &[("shop.yaml", &pool)], &[]);
    assert_has(
        &report,
        &["has more than 65536 addresses; add the output of `kubectl get services -A -o yaml`"],
    );
}

/// The chart for Helm had the text of the old ConfigMap among its values.
#[test]
fn helm_values_are_read() {
    let values = "configInline:\n  address-pools:\n  - name: shop\n    protocol: layer2\n    addresses: [172.20.1.0/28]\n";
    let report = import_texts("metallb", &[("values.yaml", values)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
}

/// `kubectl get --raw` writes lists whose items have no kind, and kustomize everything that MetalLB
/// consists of.
#[test]
fn lists_and_other_objects_are_read() {
    let pool = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPoolList\nitems:\n- metadata: {name: shop}\n  spec: {addresses: \
                [172.20.1.0/28]}\n---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: controller}\n---\napiVersion: \
                v1\nkind: Namespace\nmetadata: {name: metallb-system}\n---\napiVersion: apps/v1\nkind: Deployment\nmetadata: \
                {name: other}\n";
    let report = import_texts("metallb", &[("all.yaml", pool)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
    assert_has(
        &report,
        &["all.yaml:7: objects that are not MetalLB's are skipped: Deployment, Namespace\n"],
    );
}

/// Flux repositories write a value once and refer to it.
#[test]
fn aliases_have_their_values() {
    let text = POOL
        .replace("{name: shop}", "{name: shop, annotations: {range: &range 172.20.1.0/28}}")
        .replace(
            "{addresses: [172.20.1.0/28]}",
            "{<<: {avoidBuggyIPs: true}, addresses: [*range]}",
        );
    let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28", "avoidBuggyIPs: true"]);
    assert!(!report.contains("is not allowed"), "{report}");
}

/// A Kustomization of Flux names the objects that it waits for. Read as an advertisement without
/// limits, it lifted those of the real one.
#[test]
fn references_are_no_objects() {
    let narrow = ANNOUNCED.replace("[shop]", "[shop], interfaces: [eth1]");
    let flux = "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: metallb}\nspec:\n  healthChecks:\n  - \
                {apiVersion: metallb.io/v1beta1, kind: IPAddressPool, name: shop}\n  - {apiVersion: metallb.io/v1beta1, kind: L2Advertisement, \
                name: shop}\n";
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, &narrow, flux].concat())], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["interfaces: [eth1]"]);
    assert!(!report.contains("another pool"), "{report}");
}

/// Kubernetes reads YAML 1.1.
#[test]
fn booleans_of_kubernetes_are_read() {
    for word in ["True", "yes"] {
        let text = POOL.replace("spec: {", &format!("spec: {{avoidBuggyIPs: {word}, "));
        let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["avoidBuggyIPs: true"]);
    }
}

/// Of two pools with nearly the same name, neither may disappear silently.
#[test]
fn similar_names_are_reported() {
    let text = POOL.to_owned() + &POOL.replace("shop", "SHOP").replace("172.20.1", "172.20.2");
    let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
    assert_has(&report, &["SHOP: another pool is called shop here too; rename one of them"]);
}

/// Characters that remain when text is copied from a web page or a chat.
#[test]
fn copied_text_is_explained() {
    let fenced = format!("```yaml\n{POOL}```\n");
    for (text, cause) in
        [(POOL.replace("kind: ", "kind:\u{a0}"), "a non-breaking space"), (fenced, "in Markdown")]
    {
        assert_has(
            &import_texts("metallb", &[("shop.yaml", &text)], &[]),
            &["error[RV0650]", cause],
        );
    }
}

pub(super) const ANNOUNCED: &str = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: shop}\nspec: {ipAddressPools: [shop]}\n---\n";

pub(super) fn service(name: &str, rest: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: shop, labels: {{app: {name}}}}}\n{rest}\n---\n"
    )
}

/// MetalLB 0.13 and 0.14 still had the kind AddressPool.
#[test]
fn legacy_address_pools_are_read() {
    let text = "apiVersion: metallb.io/v1beta1\nkind: AddressPool\nmetadata: {name: shop}\nspec: {protocol: layer2, addresses: \
                [172.20.1.0/28]}\n";
    assert_has(
        file(&import_texts("metallb", &[("shop.yaml", text)], &[]), "pools/shop.yaml"),
        &["- 172.20.1.0/28"],
    );
}

/// Charts are deployed by objects of Flux and Argo CD, with their values as a mapping or as a text.
#[test]
fn values_in_deployments_are_read() {
    let values = "configInline:\n  address-pools:\n  - {name: shop, protocol: layer2, addresses: [172.20.1.0/28]}\n";
    let nested = values.replace('\n', "\n    ");
    let flux = format!(
        "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {{name: metallb}}\nspec:\n  values:\n    {nested}"
    );
    let argo = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: metallb}}\nspec:\n  values: |\n    {nested}"
    );
    let extra =
        "extraObjects:\n- ".to_owned() + &POOL.replace("\n---\n", "\n").replace('\n', "\n  ");
    for text in [flux, argo, extra] {
        let report = import_texts("metallb", &[("values.yaml", text.trim_end())], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
    }
}

/// One advertisement without interfaces is enough for all interfaces.
#[test]
fn interfaces_need_every_advertisement() {
    let narrow = ANNOUNCED
        .replace("{name: shop}", "{name: lan}")
        .replace("[shop]", "[shop], interfaces: [eth1]");
    let one = import_texts("metallb", &[("shop.yaml", &[POOL, &narrow].concat())], &[]);
    assert_has(file(&one, "pools/shop.yaml"), &["interfaces: [eth1]"]);
    let both = import_texts("metallb", &[("shop.yaml", &[POOL, &narrow, ANNOUNCED].concat())], &[]);
    assert!(!file(&both, "pools/shop.yaml").contains("interfaces"), "{both}");
}

/// Services that nobody announces, and Services whose address no file has.
#[test]
fn services_decide_addresses() {
    let status = |ip: &str| {
        format!(
            "spec: {{type: LoadBalancer}}\nstatus: {{loadBalancer: {{ingress: [{{ip: {ip}}}]}}}}"
        )
    };
    let selective =
        ANNOUNCED.replace("[shop]", "[shop], serviceSelectors: [{matchLabels: {app: web}}]");
    let text = [
        POOL,
        &selective,
        &service("web", &status("172.20.1.5")),
        &service("db", &status("172.20.1.6")),
        &service("new", "spec: {type: LoadBalancer}"),
        &service("inside", "spec: {type: ClusterIP}"),
        KUBERNETES,
    ]
    .concat();
    let report = import_texts(
        "metallb",
        &[("shop.yaml", &text)],
        &["--nodes", "a=172.20.0.1,b=172.20.0.2,c=172.20.0.3"],
    );
    assert_has(file(&report, "pools/shop.yaml"), &["addresses:\n    - 172.20.1.5\n"]);
    assert_has(
        &report,
        &["172.20.1.6: no serviceSelectors", "Service new: the cluster does not have it yet"],
    );
    assert!(!report.contains("inside"), "{report}");
}

/// Preferences and the real announcer, where the files have them.
#[test]
fn preferred_nodes_lead() {
    let node = |name: &str, last: u8, labels: &str| {
        format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: {name}, labels: {{{labels}}}}}\nstatus: {{addresses: [{{type: InternalIP, address: \
             172.20.0.{last}}}]}}\n---\n"
        )
    };
    let nodes =
        [node("a", 1, "zone: far"), node("b", 2, "zone: near"), node("c", 3, "zone: far")].concat();
    let preference =
        "[shop], preferredNodeSelectors: [{weight: 80, preference: {matchLabels: {zone: near}}}]";
    let used = service("web", "spec: {type: LoadBalancer, loadBalancerIP: 172.20.1.5}");
    let text = [POOL, &ANNOUNCED.replace("[shop]", preference), &used, &nodes].concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
    assert_has(file(&report, "pools/shop.yaml"), &["prefer: [b]"]);
    assert_has(&report, &["172.20.1.5  shop  b                b     stays"]);
    let status = "apiVersion: metallb.io/v1beta1\nkind: ServiceL2Status\nmetadata: {name: l2-x}\nstatus: {node: c, serviceName: web, \
                  serviceNamespace: shop}\n";
    let report = import_texts("metallb", &[("shop.yaml", &(text + status))], &[]);
    assert_has(&report, &["172.20.1.5  shop  c                b     MOVES"]);
}

/// A typing error left the pool out, and the report named another reason.
#[test]
fn misspelt_references_are_reported() {
    let text = [
        POOL,
        &ANNOUNCED.replace("ipAddressPools: [shop]", "ipAddressPools: [shopp], nodeSelector: []"),
    ]
    .concat();
    let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
    assert_has(
        &report,
        &[
            "L2Advertisement shop: no file has its pool shopp",
            "nodeSelector of L2Advertisement shop: unknown field",
        ],
    );
    let template = POOL.replace("[172.20.1.0/28]", "\n  - {{ .Values.range }}\n  {{- end }}");
    assert_has(
        &import_texts("metallb", &[("shop.yaml", &template)], &[]),
        &["error[RV0650]: shop.yaml is a template", "helm template"],
    );
}

/// A repository has some of the Services, and not every one asks for an address. Their pools were
/// left out, or had too few addresses.
#[test]
fn repositories_lack_some_services() {
    let asks = service("web", "spec: {type: LoadBalancer, loadBalancerIP: 172.20.1.5}");
    let elsewhere = service("db", "spec: {type: LoadBalancer, loadBalancerIP: 172.20.9.9}");
    let silent = service("mail", "spec: {type: LoadBalancer}");
    // `kubectl create service loadbalancer --dry-run=client -o yaml` writes this status.
    let dry = service("mail", "spec: {type: LoadBalancer}\nstatus: {loadBalancer: {}}");
    for services in [[&asks, &silent], [&asks, &dry], [&elsewhere, &elsewhere]] {
        let text = [POOL, ANNOUNCED, services[0], services[1]].concat();
        let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
    }
    let fixed = POOL.replace("spec: {", "spec: {autoAssign: false, ");
    let report = import_texts(
        "metallb",
        &[("shop.yaml", &[fixed.as_str(), ANNOUNCED, &asks, &silent].concat())],
        &[],
    );
    assert_has(file(&report, "pools/shop.yaml"), &["addresses:\n    - 172.20.1.5\n"]);
    for prefix in ["metallb.io", "metallb.universe.tf"] {
        let names_pool = silent
            .replace("labels:", &format!("annotations: {{{prefix}/address-pool: shop}}, labels:"));
        let text = [fixed.as_str(), ANNOUNCED, &asks, &names_pool].concat();
        let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
    }
}

/// Charts create Services that are in no file of a repository. A cluster lists all of them.
#[test]
fn unused_addresses_are_reported() {
    let asks = service("web", "spec: {type: LoadBalancer, loadBalancerIP: 172.20.1.5}");
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED, &asks].concat())], &[]);
    assert_has(&report, &["other addresses of pool shop: no owner: the files lack Services"]);
    let status =
        "spec: {type: LoadBalancer}\nstatus: {loadBalancer: {ingress: [{ip: 172.20.1.5}]}}";
    let live = [POOL, ANNOUNCED, &service("web", status), KUBERNETES].concat();
    let single =
        [POOL.replace("172.20.1.0/28", "172.20.1.5/32").as_str(), ANNOUNCED, &asks].concat();
    for text in [live, single] {
        let report = import_texts("metallb", &[("shop.yaml", &text)], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["172.20.1.5"]);
        assert!(!report.contains("other addresses"), "{report}");
    }
}

/// MetalLB announces on all interfaces. A node needs an address of the VIP's subnet, or a pool with
/// `interfaces`.
#[test]
fn pools_outside_subnets_are_reported() {
    let near = "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103";
    let far = "a=172.20.0.1,b=172.20.0.2,c=172.20.0.3";
    let narrow = ANNOUNCED.replace("[shop]", "[shop], interfaces: [eth1]");
    let cases = [(ANNOUNCED, far, true), (ANNOUNCED, near, false), (narrow.as_str(), far, false)];
    for (advertisement, nodes, is_reported) in cases {
        let text = [POOL, advertisement].concat();
        let report = import_texts("metallb", &[("shop.yaml", &text)], &["--nodes", nodes]);
        assert_eq!(
            report.contains("with 172.20.1.0: no known node address is near"),
            is_reported,
            "{report}"
        );
    }
    let examples = import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED].concat())], &[]);
    assert!(!examples.contains("no known node address"), "{examples}");
}

/// MetalLB's operator has its configuration in an object of the kind MetalLB.
#[test]
fn operator_configuration_is_read() {
    let operator = "apiVersion: metallb.io/v1beta1\nkind: MetalLB\nmetadata: {name: metallb}\n";
    let limits =
        "spec: {nodeSelector: {zone: dmz}, speakerConfig: {affinity: {nodeAffinity: {}}}}\n";
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, operator, limits].concat())], &[]);
    assert_has(&report, &["spec.nodeSelector, spec.speakerConfig.affinity: MetalLB runs on some"]);
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, operator].concat())], &[]);
    assert!(
        !report.contains("MetalLB runs on some") && !report.contains("no such kind"),
        "{report}"
    );
}

/// A patch of kustomize has the name of the advertisement that it changes, and none of its pools.
#[test]
fn patches_are_no_advertisements() {
    let routed = POOL.replace("shop", "routed").replace("172.20.1", "172.20.2");
    let base = [POOL, &routed, ANNOUNCED].concat();
    let patch = ANNOUNCED.replace("ipAddressPools: [shop]", "interfaces: [eth1]");
    let report = import_texts("metallb", &[("base.yaml", &base), ("patch.yaml", &patch)], &[]);
    assert_has(
        &report,
        &["patch.yaml:1: L2Advertisement shop: another one has the same name", "`kustomize build`"],
    );
    assert!(!report.contains("pools/routed.yaml"), "{report}");
}

/// The import labels the nodes of one pool. For the next pool, their labels are still unknown.
#[test]
fn own_labels_do_not_count() {
    let names =
        "[{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a, b]}]}]";
    let by_name = ANNOUNCED.replace("[shop]", &format!("[shop], nodeSelectors: {names}"));
    let by_zone =
        ANNOUNCED.replace("[shop]", "[shop], nodeSelectors: [{matchLabels: {zone: dmz}}]");
    let dmz = [POOL, &by_zone].concat().replace("shop", "dmz").replace("172.20.1", "172.20.2");
    let text = [POOL, &by_name, &dmz].concat();
    let nodes = ["--nodes", "a=172.20.0.1,b=172.20.0.2,c=172.20.0.3"];
    let report = import_texts("metallb", &[("shop.yaml", &text)], &nodes);
    assert_has(
        &report,
        &["pool dmz: its nodeSelectors need labels, and no file has those of a, b, c"],
    );
}

/// The manifests of MetalLB itself select Linux, which every node here runs.
#[test]
fn speakers_on_linux_are_everywhere() {
    let speaker = "---\napiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: speaker}\nspec: {template: {spec: {nodeSelector: \
                   {kubernetes.io/os: linux}}}}\n";
    let report =
        import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED, speaker].concat())], &[]);
    assert!(!report.contains("MetalLB runs on some"), "{report}");
    let some = speaker.replace("linux}", "linux, zone: dmz}");
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, ANNOUNCED, &some].concat())], &[]);
    assert_has(&report, &["MetalLB runs on some nodes only"]);
}

/// A chart takes its namespace from the release. The import has no use for it, and refused the
/// file.
#[test]
fn placeholder_of_namespace_is_ignored() {
    for namespace in ["{{ .Release.Namespace }}", "'{{ .Release.Namespace }}'"] {
        let pool =
            POOL.replace("{name: shop}", &format!("\n  name: shop\n  namespace: {namespace}"));
        let report = import_texts("metallb", &[("shop.yaml", &[&pool, ANNOUNCED].concat())], &[]);
        assert_has(file(&report, "pools/shop.yaml"), &["- 172.20.1.0/28"]);
        assert!(!report.contains("Release"), "{report}");
    }
}

/// Three Nodes, of which `a` and `b` have the label `role: edge`.
fn import_for_helm(node_selectors: &str) -> String {
    let mut text = POOL.to_owned() + &POOL.replace("shop", "bank").replace(".1.0", ".2.0");
    text += &format!(
        "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {{name: all}}\n\
         spec: {{nodeSelectors: {node_selectors}}}\n"
    );
    for (number, name, role) in [(1, "a", "edge"), (2, "b", "edge"), (3, "c", "batch")] {
        text += &format!(
            "---\napiVersion: v1\nkind: Node\nmetadata: {{name: {name}, labels: {{role: {role}}}}}\n\
             status: {{addresses: [{{type: InternalIP, address: 172.20.0.{number}}}]}}\n"
        );
    }
    import_texts("metallb", &[("all.yaml", &text)], &["--helm"])
}

#[test]
fn helm_needs_neither_git_nor_nodes() {
    let report = import_for_helm("[{matchLabels: {role: edge}}]");
    assert_has(file(&report, "helm/pools-2.yaml"), &["name: shop", "name: bank", "role: edge"]);
    assert_eq!(file(&report, "helm/pools-1.yaml").matches("- name:").count(), 1);
    assert_has(&report, &["preflight finish --values helm/pools-2.yaml && kubectl"]);
    for absent in ["git ", "nodes/", "172.20.0.1", "metallb/shop"] {
        assert!(!report.contains(absent), "`{absent}` in:\n{report}");
    }
}

#[test]
fn helm_labels_nodes_for_an_expression() {
    let report =
        import_for_helm("[{matchExpressions: [{key: role, operator: NotIn, values: [batch]}]}]");
    assert_has(&report, &["kubectl label node a b metallb/shop=member"]);
    assert_has(file(&report, "helm/pools-2.yaml"), &["metallb/shop"]);
}
