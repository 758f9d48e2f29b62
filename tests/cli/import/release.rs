//! Commands that take pools from MetalLB, and leave it everything else.

use super::metallb::{ANNOUNCED, POOL};
use super::{assert_has, import_texts};

const NODES: [&str; 2] = ["--nodes", "a=172.20.1.101,b=172.20.1.102,c=172.20.1.103"];

const CONFIG: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: lb}\ndata:\n  config: |\n    address-pools:\n    - \
                      {name: shop, protocol: layer2, addresses: [172.20.1.0/28]}\n";

/// Stopping the speakers for a layer 2 pool also ended the BGP sessions.
#[test]
fn bgp_keeps_its_speakers() {
    let routed =
        CONFIG.to_owned() + "    - {name: wan, protocol: bgp, addresses: [203.0.113.0/28]}\n";
    let peered = CONFIG.to_owned()
        + "    peers:\n    - {peer-address: 172.20.1.1, peer-asn: 64501, my-asn: 64500}\n";
    for text in [routed, peered] {
        let report = import_texts("metallb", &[("config.yaml", &text)], &NODES);
        assert_has(
            &report,
            &[
                "Solve first",
                "all layer 2 pools: no owner: only stopping",
                "first upgrade MetalLB to 0.13",
            ],
        );
        assert!(!report.contains("daemonset"), "{report}");
    }
    let other = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: shop}\ndata: {config: x}\n---\n";
    let plain = import_texts("metallb", &[("config.yaml", &(other.to_owned() + CONFIG))], &NODES);
    assert_has(&plain, &["Ready to migrate", "kubectl -n lb patch daemonset speaker "]);
}

/// An upgrade to 0.13 keeps the ConfigMap. For its pools, the speakers stopped, which announce the
/// new ones.
#[test]
fn upgraded_clusters_ignore_config_map() {
    let old = CONFIG.replace("172.20.1", "172.20.2").replace("name: shop", "name: old") + "---\n";
    let report =
        import_texts("metallb", &[("all.yaml", &[&old, POOL, ANNOUNCED].concat())], &NODES);
    assert_has(
        &report,
        &["pool old: left out, as MetalLB ignores its old configuration since 0.13"],
    );
    assert!(!report.contains("pools/old.yaml") && !report.contains("daemonset"), "{report}");
}

/// Other AddressPools of the cluster may be in no file.
#[test]
fn legacy_pools_do_not_stop_speakers() {
    let legacy = "apiVersion: metallb.io/v1beta1\nkind: AddressPool\nmetadata: {name: shop}\nspec: {protocol: layer2, addresses: \
                  [172.20.1.0/28]}\n";
    let report = import_texts("metallb", &[("shop.yaml", legacy)], &NODES);
    assert_has(
        &report,
        &["Solve first", "first replace it with an IPAddressPool and an L2Advertisement"],
    );
    assert!(!report.contains("daemonset"), "{report}");
}

/// The cluster has pools that no file has. They lost their advertisement, and did not get it back.
#[test]
fn unknown_pools_stay_announced() {
    let two = ANNOUNCED.replace("[shop]", "[office, shop]");
    let report = import_texts("metallb", &[("shop.yaml", &[POOL, &two].concat())], &NODES);
    assert_has(
        &report,
        &[
            r#"'{"spec":{"ipAddressPools":["office"],"ipAddressPoolSelectors":null}}'"#,
            r#"'{"spec":{"ipAddressPools":["office","shop"],"ipAddressPoolSelectors":null}}'"#,
        ],
    );
    let all = ANNOUNCED.replace("ipAddressPools: [shop]", "");
    let by_label = ANNOUNCED
        .replace("ipAddressPools: [shop]", "ipAddressPoolSelectors: [{matchLabels: {zone: dmz}}]");
    let labelled = POOL.replace("{name: shop}", "{name: shop, namespace: lb, labels: {zone: dmz}}");
    let missing = r#""matchExpressions":[{"key":"rendezvip","operator":"DoesNotExist"}]}]}}'"#;
    let cases = [
        (all, format!("[{{{missing}")),
        (by_label, format!(r#"[{{"matchLabels":{{"zone":"dmz"}},{missing}"#)),
    ];
    for (advertisement, selectors) in cases {
        let report = import_texts(
            "metallb",
            &[("shop.yaml", &[&labelled, &*advertisement].concat())],
            &NODES,
        );
        let patch =
            format!(r#"{{"spec":{{"ipAddressPools":[],"ipAddressPoolSelectors":{selectors}"#);
        let label = "kubectl -n lb label ipaddresspool shop rendezvip";
        assert_has(&report, &[&patch, &format!("{label}=moved\n"), &format!("{label}-\n")]);
    }
}

/// Charts derive the name of the DaemonSet from their release.
#[test]
fn speakers_are_called_by_their_name() {
    let chart = "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {name: lb, namespace: network}\nspec:\n  values:\n    \
                 configInline:\n      address-pools:\n      - {name: shop, protocol: layer2, addresses: [172.20.1.0/28]}\n";
    let report = import_texts("metallb", &[("release.yaml", chart)], &NODES);
    assert_has(
        &report,
        &[
            "kubectl get daemonsets -A -l app.kubernetes.io/component=speaker",
            "-n NAMESPACE patch daemonset NAME ",
        ],
    );
    let speaker = "---\napiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: lb-metallb-speaker, namespace: network}\n";
    let report =
        import_texts("metallb", &[("release.yaml", &(chart.to_owned() + speaker))], &NODES);
    assert_has(&report, &["kubectl -n network patch daemonset lb-metallb-speaker "]);
}
