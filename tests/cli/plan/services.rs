//! Kubernetes Services on the status branch, as `plan`, `status` and `why` show them.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_placement::generation::Generation;
use rendezvip_status::services::{LEAVE_TO_OTHER, ServiceStatus, TrafficPolicy};
use rendezvip_status::{WallTime, files};

use super::truth::says;
use super::{Change, run};
use crate::lan::{Lan, NAMES};

const FOREIGN_TEXT: &str = "no pool <b>x</b> | [a](b) @all\n# b\u{1b}[2J";

fn service(name: &str, address: Option<&str>, has_endpoints: bool) -> ServiceStatus {
    ServiceStatus {
        name: name.to_owned(),
        policy: TrafficPolicy::Local,
        addresses: address.iter().map(|address| address.parse().unwrap()).collect(),
        has_endpoints,
        problem: address.is_none().then(|| FOREIGN_TEXT.to_owned()),
        ..ServiceStatus::default()
    }
}

fn declare(change: &Change, addresses: &str) {
    change.pool("web", &format!("addresses: [{addresses}]\n  services: {{}}"));
}

/// A cluster with a Service on edge-b, one without endpoints, and a pending one.
fn running() -> Change {
    running_with(&[], None)
}

/// Like [`running`], with further Services at these addresses, which have this problem.
fn running_with(addresses: &[&str], problem: Option<&str>) -> Change {
    let change = Change::new();
    declare(&change, "10.99.0.100-10.99.0.109");
    let mut paths = ["cluster", "pools/web", "pools/db"].map(str::to_owned).to_vec();
    paths.extend(NAMES.map(|name| format!("nodes/{name}")));
    let mut sources = Vec::new();
    for path in paths.into_iter().map(|path| path + ".yaml") {
        sources.push(SourceFile { text: std::fs::read(change.dir().join(&path)).unwrap(), path });
    }
    let desired = Arc::new(load(&sources).desired.unwrap());
    let generation = Arc::new(Generation::new(desired, "first".to_owned()));
    let mut lan = Lan::new();
    for node in 0..3 {
        lan.step(node, Event::MayForm(generation.names(), Forming::All));
    }
    lan.load(&generation);
    lan.step(
        1,
        Event::Offers { ready: ["10.99.0.100".parse().unwrap()].into(), finishing: [].into() },
    );
    lan.run(Duration::from_secs(20));

    let mut services = vec![
        service("shop/idle", Some("10.99.0.101"), false),
        service("shop/new", None, true),
        service("shop/web", Some("10.99.0.100"), true),
    ];
    for (number, address) in addresses.iter().enumerate() {
        let further = service(&format!("shop/web-{number}"), Some(address), true);
        services.push(ServiceStatus { problem: problem.map(str::to_owned), ..further });
    }
    let services = Some(Arc::new(services));
    let mut snapshot =
        lan.report(0).snapshot_of_services(services, WallTime::default(), Vec::new());
    for member in &mut snapshot.members {
        member.version = Some(env!("CARGO_PKG_VERSION").to_owned());
    }
    for (path, text) in files::render(&snapshot, &files::Files::new()) {
        crate::validator::assert_status_file(&path, &text);
        change.write(&format!("vips/status/{path}"), &text);
    }
    change.commit("rendezvip/status");
    change
}

/// The running pool selects no label, so the status has none.
#[test]
fn new_selector_is_only_a_note() {
    let change = running();
    let rules = "services: {selectors: [{matchLabels: {a: b}}], priority: 1}";
    change.pool("web", &format!("addresses: [10.99.0.100-10.99.0.109]\n  {rules}"));
    says(&plan(&change), &["exit: 0", "2 Services keep addresses", "shop/idle, shop/web", "{a=b}"]);
}

fn plan(change: &Change) -> String {
    change.run("plan", &["--running", "--fail-on", "risk"])
}

fn ask(change: &Change, command: &[&str]) -> String {
    run(&[command, &["--repo", change.dir().to_str().unwrap()]].concat())
}

#[test]
fn only_removal_of_used_addresses_is_red() {
    let change = running();
    says(&plan(&change), &["exit: 0", "no VIP moves"]);
    for (addresses, expected) in [
        ("10.99.0.100-10.99.0.101", ["exit: 0", "8 VIPs are removed"]),
        ("10.99.0.101-10.99.0.109", ["exit: 1", "strands the Service `shop/web`"]),
        ("10.99.0.100", ["exit: 1", "the Service `shop/idle`"]),
    ] {
        declare(&change, addresses);
        says(&plan(&change), &expected);
    }
}

/// The running range is a mistake, from which two new Services have got their addresses.
#[test]
fn cure_of_a_wrong_range_is_green() {
    let change = running_with(&["10.99.0.150", "10.99.0.151"], None);
    for (addresses, expected) in [
        ("10.99.0.100-10.99.0.109, 10.99.0.150", ["exit: 0", "1 VIP is added"]),
        ("10.99.0.150-10.99.0.159", ["exit: 0", "strands the Services shop/idle, shop/web"]),
        ("10.99.0.151-10.99.0.159", ["exit: 1", "strands the Services shop/idle, shop/web"]),
    ] {
        declare(&change, addresses);
        says(&plan(&change), &expected);
    }
}

/// MetalLB still serves two Services, and the commit for their pool overwrites the first pool.
#[test]
fn migration_cures_no_service() {
    let change = running_with(&["10.99.0.150", "10.99.0.151"], Some(LEAVE_TO_OTHER));
    for (addresses, expected) in [
        ("10.99.0.150-10.99.0.159", ["exit: 1", "strands the Services shop/idle, shop/web"]),
        ("10.99.0.100-10.99.0.109, 10.99.0.150-10.99.0.159", ["exit: 0", "are added"]),
    ] {
        declare(&change, addresses);
        says(&plan(&change), &expected);
    }
}

/// The pool gets another range. Only two of its addresses have a Service.
#[test]
fn free_addresses_get_no_rows() {
    let change = running();
    declare(&change, "10.99.0.150-10.99.0.159");
    for format in ["human", "markdown"] {
        let output = change.run("plan", &["--running", "--format", format]);
        let lines = output.lines().map(|line| line.trim_start_matches([' ', '|', '`']));
        let rows = lines.filter(|line| line.starts_with("10.99.0.1") && line.contains(" web "));
        assert_eq!(rows.count(), 2, "{output}");
        says(&output, &["10 are removed", "18 VIPs that no Service has"]);
    }
}

#[test]
fn move_of_local_service_is_untried() {
    let change = running();
    change.node("edge-b", "address: 10.99.0.11\n  cordon: true");
    says(&plan(&change), &["exit: 1", "1 VIP moves", "no endpoint outside of edge-b"]);
}

#[test]
fn rules_against_a_service_are_red() {
    let change = running();
    for rules in ["namespaces: [bank]", "reserve: {10.99.0.100: bank/web}"] {
        change
            .pool("web", &format!("addresses: [10.99.0.100-10.99.0.109]\n  services: {{{rules}}}"));
        says(&plan(&change), &["exit: 1", "no longer allows the Service `shop/web`"]);
    }
}

#[test]
fn why_explains_each_kind_of_service() {
    let change = running();
    says(&ask(&change, &["why", "shop/web"]), &["policy Local has 10.99.0.100", "on edge-b"]);
    says(&ask(&change, &["why", "shop/idle"]), &["exit: 0", "no endpoints"]);
    says(&ask(&change, &["why", "shop/new"]), &["exit: 0", "is pending: no pool"]);
    says(&ask(&change, &["why", "shop/other"]), &["RV0609"]);
}

#[test]
fn text_from_kubernetes_stays_text() {
    let change = running();
    let status = ask(&change, &["status"]);
    says(&status, &["Both VIPs are served", "2 of 10 used", "shop/new"]);
    let page = std::fs::read_to_string(change.dir().join("status/SUMMARY.md")).unwrap();
    for output in [&status, &page, &ask(&change, &["why", "shop/new"])] {
        assert!(!output.contains('\u{1b}') && !output.contains("\n# b"), "{output}");
    }
    for markup in ["<b>", "> | ", "[a](b)", "@all"] {
        assert!(!page.contains(markup), "{page}");
    }
}

/// Helm refuses values that serve fewer of the addresses in use than the running ones.
#[test]
fn chart_sees_a_mistyped_namespace() {
    if crate::needs::program("python3", "python3").is_none() {
        return;
    }
    let change = Change::new();
    let script = crate::top().join("packaging/helm/rendezvip/checks/served.py");
    let dir = change.dir();
    for (rules, served) in [
        ("", "web db"),
        ("namespaces: [bank, shop]", "web db"),
        ("namespaces: [bank, shpo]", "db"),
        ("namespaces: [other], reserve: {10.99.0.100: shop/web}", "web"),
    ] {
        change.pool("web", &format!("addresses: [10.99.0.100/31]\n  services: {{{rules}}}"));
        let printed = crate::home::Home::new().run(&format!(
            "printf '10.99.0.100 shop/web\\n10.99.0.101 bank/db\\n10.9.0.1 shop/old\\n' >used
             rendezvip plan {} --format json | python3 {} used | cut -d/ -f2 | xargs",
            dir.display(),
            script.display()
        ));
        assert_eq!(printed.trim(), served, "{rules}");
    }
}
