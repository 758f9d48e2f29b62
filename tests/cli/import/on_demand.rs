//! `import metallb --services`: pools that serve Kubernetes Services.

use super::metallb::{ANNOUNCED, POOL, service};
use super::{assert_has, file, import_texts};

/// Every cluster has this Service, so files with it list all Services.
const WHOLE_CLUSTER: &str = "apiVersion: v1\nkind: Service\nspec: {type: ClusterIP}\n\
                             metadata: {name: kubernetes, namespace: default, uid: k}\n---\n";

fn import(objects: &[&str]) -> String {
    let flags = ["--services", "--nodes", "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103"];
    import_texts("metallb", &[("shop.yaml", &objects.concat())], &flags)
}

fn served(name: &str, address: &str, spec: &str) -> String {
    let status = format!("status: {{loadBalancer: {{ingress: [{{ip: '{address}'}}]}}}}");
    service(name, &format!("spec: {{type: LoadBalancer, {spec}}}\n{status}"))
}

fn pool_with(fields: &str) -> String {
    POOL.replace("spec: {", &format!("spec: {{{fields}, "))
}

#[test]
fn pools_keep_ranges_and_rules() {
    let pool = pool_with("autoAssign: false, serviceAllocation: {namespaces: [shop]}");
    let web = served("web", "172.20.1.2", "");
    let local = "externalTrafficPolicy: Local, healthCheckNodePort: 31000";
    let dns = served("dns", "172.20.1.3", local);
    let report = import(&[&pool, ANNOUNCED, WHOLE_CLUSTER, &web, &dns]);
    let services = "services: {autoAssign: false, namespaces: [shop]}";
    assert_has(file(&report, "pools/shop.yaml"), &["172.20.1.0/28", services]);
    assert_has(file(&report, "helm/values.yaml"), &["nodes: [a, b, c]", "allocate: false"]);
    assert_has(&report, &["Ready to migrate", "the VIP stays", "controller --replicas 0"]);
    assert_has(
        &report,
        &[
            "preflight push shop && git push",
            "preflight release shop && kubectl",
            "preflight finish && kubectl",
        ],
    );
    assert!(!report.contains("health") && !report.contains("Not carried over"), "{report}");
}

#[test]
fn large_ranges_keep_used_addresses() {
    let pool = POOL.replace("172.20.1.0/28", "'fd00:1::/64'");
    let web = served("web", "fd00:1::beef", "");
    let report = import(&[&pool, ANNOUNCED, WHOLE_CLUSTER, &web]);
    assert_has(file(&report, "pools/shop.yaml"), &["fd00:1::-fd00:1::100", "fd00:1::beef"]);
    assert_has(&report, &["Ready to migrate"]);
    assert_has(&import(&[&pool, ANNOUNCED]), &["Solve first", "other addresses of fd00:1::/64"]);
}

/// The report for the pool `shop` with this `serviceAllocation`, beside an open pool.
fn import_allocation(allocation: &str, more: &str) -> String {
    let open = POOL.replace("shop", "open").replace("172.20.1", "172.20.2");
    let pool = pool_with(&format!("serviceAllocation: {allocation}"));
    import(&[&pool, &open, &ANNOUNCED.replace("[shop]", "[shop, open]"), more])
}

#[test]
fn allocation_carries_over() {
    let by_name = "{key: kubernetes.io/metadata.name, operator: In, values: [b, c]}";
    let by_names = format!(
        "{{namespaces: [d], namespaceSelectors: [{{matchLabels: {{kubernetes.io/metadata.name: a}}}}, \
         {{matchExpressions: [{by_name}]}}]}}"
    );
    for (allocation, services) in [
        (
            "{priority: 50, serviceSelectors: [{matchLabels: {internal: 'true'}}]}",
            r#"{selectors: [{"matchLabels":{"internal":"true"}}], priority: 50}"#,
        ),
        (
            "{serviceSelectors: [{matchExpressions: [{key: a, operator: Exists}]}]}",
            r#"{selectors: [{"matchExpressions":[{"key":"a","operator":"Exists"}]}]}"#,
        ),
        (&by_names, "{namespaces: [a, b, c, d]}"),
        ("{priority: 0, namespaces: [a]}", "{namespaces: [a]}"),
        ("{priority: 2000000}", "{priority: 1}"),
        ("{priority: 3, serviceSelectors: [{}], namespaceSelectors: [{}]}", "{priority: 3}"),
        ("{}", "{priority: 2}"),
    ] {
        let report = import_allocation(allocation, "");
        assert_has(file(&report, "pools/shop.yaml"), &[&format!("services: {services}\n")]);
        assert_has(&report, &["Ready to migrate"]);
        assert_eq!(report.contains("stay pending"), services.contains("selectors"), "{report}");
    }
}

#[test]
fn unknown_restriction_closes_the_pool() {
    for allocation in [
        "{namespaceSelectors: [{matchLabels: {zone: dmz}}]}",
        "{namespaceSelectors: [{matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [a]}]}]}",
        "{serviceSelector: [{matchLabels: {a: b}}]}",
        "{serviceSelectors: {matchLabels: {a: b}}}",
        "{serviceSelectors: [{a: b}]}",
        "{serviceSelectors: [{matchExpressions: [{key: a, operator: Equals, values: [b]}]}]}",
    ] {
        let unused = import_allocation(allocation, "");
        assert_has(&unused, &["Solve first", "namespaces: [replace-with-your-namespaces]"]);
        let used = import_allocation(allocation, &served("web", "172.20.1.2", ""));
        assert_has(&used, &["Solve first", "namespaces: [shop]"]);
    }
}

/// Imports 20 Nodes and 16 Local Services, each with the selector and the pod of this number.
fn import_locals(app: impl Fn(usize) -> usize, node: Option<fn(usize) -> usize>) -> String {
    let mut text = POOL.replace("/28", "/27") + ANNOUNCED + WHOLE_CLUSTER;
    for number in 0..20 {
        text += &format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: n{number}}}, \
             status: {{addresses: [{{type: InternalIP, address: 172.20.1.1{number:02}}}]}}}}\n---\n"
        );
    }
    for number in 0..16 {
        let spec = format!("externalTrafficPolicy: Local, selector: {{app: a{}}}", app(number));
        text += &served(&format!("s{number}"), &format!("172.20.1.{}", number + 1), &spec);
        if let Some(node) = node {
            text += &format!(
                "{{kind: EndpointSlice, endpoints: [{{nodeName: n{}}}], metadata: \
                 {{namespace: shop, labels: {{kubernetes.io/service-name: s{number}}}}}}}\n---\n",
                node(number)
            );
        }
    }
    import_texts("metallb", &[("shop.yaml", &text)], &["--helm"])
}

#[test]
fn sixteen_needed_nodes_are_not_ready() {
    assert_has(&import_locals(|it| it, None), &["Solve first", "kubectl get endpointslices"]);
    assert_has(&import_locals(|it| it, Some(|it| it)), &["Solve first", "need 16 Nodes at once"]);
    assert_has(&import_locals(|it| it, Some(|it| it / 2)), &["Ready to migrate"]);
    assert_has(&import_locals(|it| it / 2, None), &["Ready to migrate", "11 of the 20 Nodes"]);
}

#[test]
fn selective_advertisement_is_not_ready() {
    let selective =
        ANNOUNCED.replace("[shop]", "[shop], serviceSelectors: [{matchLabels: {app: web}}]");
    assert_has(&import(&[POOL, &selective]), &["Solve first", "announces only some Services"]);
}

#[test]
fn nodes_get_the_class() {
    let web = served("web", "172.20.1.2", "loadBalancerClass: lab.example/lan");
    let report = import(&[POOL, ANNOUNCED, &web]);
    for path in ["helm/values.yaml", "hosts/a.yaml"] {
        assert_has(file(&report, path), &["class: lab.example/lan"]);
    }
    let mixed = import(&[POOL, ANNOUNCED, &web, &served("dns", "172.20.1.3", "")]);
    assert_has(&mixed, &["Solve first", "172.20.1.3: no owner"]);
}

/// Services of a pool for BGP would get no address without MetalLB's controller.
#[test]
fn remaining_pools_keep_the_controller() {
    let routed = POOL.replace("shop", "routed").replace("172.20.1", "172.20.2");
    let report = import(&[POOL, &routed, ANNOUNCED]);
    assert_has(&report, &["Keep MetalLB"]);
    assert!(!report.contains("scale deployment"), "{report}");
}
