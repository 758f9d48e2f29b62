//! Each rule of a border refuses a mistake, and lets ordinary pools pass.

use super::fields::{ALLOWED, REFUSED};
use crate::borders::of_pool;
use crate::field::keys;
use crate::kinds::vip_pool::FIELDS;
use crate::links::Link;
use crate::{Loaded, SourceFile, load_within};

const SHOP: &str = "shop: {directory: teams/shop, addresses: [10.99.1.0/28, 'fd99:1::/64']}";
const MAIL: &str = "mail: {directory: teams/mail/, addresses: [10.99.1.16-10.99.1.19]}";
const NODE: &str = "{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-a}, spec: \
                    {address: 10.99.0.10}}";

fn cluster(spec: &str) -> String {
    let head = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}";
    format!("{head}\nspec: {{{spec}}}\n---\n{NODE}\n")
}

fn pool(name: &str, spec: &str) -> String {
    format!("apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{{spec}}}")
}

fn load(spec: &str, files: &[(&str, &str)], links: &[Link]) -> Loaded {
    let cluster = cluster(spec);
    let all = [("cluster.yaml", cluster.as_str())].into_iter().chain(files.iter().copied());
    let file = |(path, text): (&str, &str)| SourceFile { path: path.into(), text: text.into() };
    load_within(&all.map(file).collect::<Vec<_>>(), links, None)
}

fn two_teams(files: &[(&str, &str)], links: &[Link]) -> Loaded {
    load(&format!("borders: {{{SHOP}, {MAIL}}}"), files, links)
}

fn errors(loaded: &Loaded) -> Vec<String> {
    loaded.diagnostics.iter().filter(|it| it.is_error()).map(ToString::to_string).collect()
}

fn errors_of_shop(spec: &str) -> Vec<String> {
    errors(&two_teams(&[("teams/shop/a.yaml", &pool("shop", spec))], &[]))
}

#[test]
fn team_declares_its_own_pools() {
    let spec = "addresses: [10.99.1.0/28, 'fd99:1::1'], activeActive: true, suspend: false, \
                failover: {patience: 1s}, health: [{tcp: 'localhost:80'}], prefer: [edge-a]";
    let outside = pool("web", "addresses: [10.99.1.20], virtualMac: auto")
        .replace("{name: web}", "{name: web, annotations: {rendezvip/border: shop}}");
    let files = [("teams/shop/x/a.yaml", &*pool("shop", spec)), ("teams/shop2.yaml", &outside)];
    let desired = two_teams(&files, &[]).desired.unwrap();
    assert_eq!(
        desired.pools.values().map(|pool| of_pool(&pool.about)).collect::<Vec<_>>(),
        [Some("shop"), None]
    );
    assert_eq!(desired.digest, load("", &files, &[]).desired.unwrap().digest);
}

#[test]
fn error_names_file_border_and_ranges() {
    insta::assert_snapshot!(errors_of_shop("addresses: [10.99.7.1]").join("\n"), @"teams/shop/a.yaml:4:20: error[RV0230]: `10.99.7.1` is outside the addresses of this team (border `shop` gives `teams/shop` 10.99.1.0-10.99.1.15, fd99:1::-fd99:1::ffff:ffff:ffff:ffff)");
    for entry in ["10.99.1.16", "10.99.1.15-10.99.1.16", "10.99.0.255-10.99.1.1", "'fd99:2::1'"] {
        assert_eq!(errors_of_shop(&format!("addresses: [{entry}]")).len(), 1, "{entry}");
    }
    assert!(errors_of_shop("addresses: ['fd99:1::/117']")[0].contains("at most 1024"));
}

#[test]
fn each_field_has_a_decision() {
    let mut fields = keys(FIELDS.iter().map(|row| &row.field), "spec");
    let mut decided: Vec<&str> = REFUSED.iter().map(|it| it.key).collect();
    decided.extend(ALLOWED);
    fields.sort_unstable();
    decided.sort_unstable();
    assert_eq!(fields, decided);

    let manual = include_str!("../../../../docs/repository.md");
    let (_, section) = manual.split_once("### Borders").unwrap();
    let section = section.split("\n#").next().unwrap();
    for key in decided {
        assert!(section.contains(&format!("`{key}")), "the manual lacks `{key}`");
    }
}

#[test]
fn settings_that_affect_others_are_refused() {
    for key in REFUSED.iter().map(|it| it.key) {
        let row = FIELDS.iter().find(|row| row.field.path == format!("spec.{key}")).unwrap();
        let value = row.field.example.replace("10.99.0.100", "10.99.1.1");
        let found = errors_of_shop(&format!("addresses: [10.99.1.1], {key}: {value}"));
        assert!(found.iter().any(|it| it.contains(&format!("cannot set `{key}`"))), "{found:?}");
    }
}

#[test]
fn team_declares_no_node_and_no_cluster() {
    let node = NODE.replace("edge-a", "edge-x").replace(".10", ".11");
    let found = errors(&two_teams(&[("teams/mail/n.yaml", &node)], &[]));
    assert!(matches!(&found[..], [only] if only.contains("this is a Node")), "{found:?}");
    for spec in ["", "include: [../../cluster.yaml]"] {
        let second = cluster(spec).replace(NODE, &node);
        assert!(two_teams(&[("teams/mail/c.yaml", &second)], &[]).desired.is_none());
    }
}

#[test]
fn renamed_directory_lifts_no_rule() {
    let moved = pool("shop", "addresses: [10.99.1.1]");
    let found = errors(&two_teams(&[("teams/Shop/a.yaml", &moved)], &[]));
    assert!(found[0].contains("this file is outside its directory"), "{found:?}");
}

#[test]
fn links_do_not_enter_a_border() {
    let link = |path: &str, to: &str| [Link { path: path.into(), passes: vec![to.into()] }];
    assert!(two_teams(&[], &link("nodes.yaml", "teams/shop/.nodes")).desired.is_none());
    assert!(two_teams(&[], &link("teams/mail/a.yaml", "teams/shop/a.txt")).desired.is_none());
    assert!(two_teams(&[], &link("teams/shop/a.yaml", "teams/shop/a.txt")).desired.is_some());
    assert!(two_teams(&[], &link("teams/shop/a.yaml", "common/a.txt")).desired.is_some());
}

#[test]
fn names_and_checks_of_others_stay_theirs() {
    let web = pool(
        "web",
        "addresses: [10.99.0.100], names: {10.99.0.100: www.example.com}, \
         health: [{tcp: 'localhost:80'}]",
    );
    let errors_beside = |setting: &str| {
        let shop = pool("shop", &format!("addresses: ['fd99:1::1'], {setting}"));
        errors(&two_teams(&[("teams/shop/a.yaml", &shop), ("web.yaml", &web)], &[]))
    };
    assert!(errors_beside("names: {'fd99:1::1': www.example.com}")[0].starts_with("teams/shop"));
    assert!(errors_beside("health: [{tcp: '127.0.0.1:80'}]")[0].contains("would replace"));
    assert_eq!(errors_beside("health: [{tcp: 'localhost:80'}]"), [""; 0]);
}

#[test]
fn wrong_borders_are_refused() {
    for (second, error) in [
        ("{directory: ., addresses: [10.9.0.1]}", "contains the Cluster"),
        ("{directory: ../x, addresses: [10.9.0.1]}", "outside the directory"),
        ("{directory: /x, addresses: [10.9.0.1]}", "not a relative path"),
        ("{directory: teams/shop/x, addresses: [10.9.0.1]}", "is in the directory of"),
        ("{directory: x, addresses: [10.99.0.0/16]}", "is in the borders"),
        ("{directory: x, addresses: []}", "needs 1 to"),
    ] {
        let found = errors(&load(&format!("borders: {{{SHOP}, x: {second}}}"), &[], &[]));
        assert!(matches!(&found[..], [only] if only.contains(error)), "{found:?}");
    }
}

#[test]
fn included_directory_can_be_a_border() {
    let spec = "include: [../teams], borders: {shop: {directory: ../teams/shop, addresses: \
                [10.99.1.1, 10.99.1.2]}}";
    let is_valid = |addresses: &str| {
        let shop = pool("shop", &format!("addresses: [{addresses}]"));
        load(spec, &[("../teams/shop/a.yaml", &shop)], &[]).desired.is_some()
    };
    assert!(is_valid("10.99.1.1-10.99.1.2") && !is_valid("10.99.1.3"));
}
