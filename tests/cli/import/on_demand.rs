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

#[test]
fn selectors_open_no_pool() {
    let pool = pool_with("serviceAllocation: {namespaceSelectors: [{matchLabels: {zone: dmz}}]}");
    let report = import(&[&pool, ANNOUNCED, &served("web", "172.20.1.2", "")]);
    assert_has(&report, &["services: {autoAssign: false, namespaces: [shop]}"]);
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
