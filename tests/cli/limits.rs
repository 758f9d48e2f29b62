//! Commands on large repositories: their CPU time grows with the size, and beyond a limit
//! `validate` names the limit.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::run;

const HEAD: &str = "---\napiVersion: rendezvip/v1\nkind:";

fn cluster(name: &str, spec: &str) -> String {
    format!(
        "{HEAD} Cluster\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n\
         {HEAD} Node\nmetadata: {{name: a}}\nspec: {{address: 10.99.0.1}}\n"
    )
}

fn pool(name: &str, spec: &str) -> String {
    format!("{HEAD} VipPool\nmetadata: {{name: {name}}}\nspec:\n  {spec}\n")
}

fn address(number: usize) -> String {
    format!("10.100.{}.{}", number / 256, number % 256)
}

fn repository(pools: &str) -> TempDir {
    let folder = TempDir::new().expect("a scratch directory");
    fs::write(folder.path().join("all.yaml"), cluster("lab", "") + pools).expect("a file");
    folder
}

/// The CPU time of a successful command in milliseconds. The shell counts only its own child,
/// and not those of other tests.
fn cpu_ms(dir: &Path, arguments: &[&str]) -> u64 {
    let mut shell = Command::new("bash");
    shell.args(["-c", r#"TIMEFORMAT='%3U %3S'; time "$0" "$@""#, env!("CARGO_BIN_EXE_rendezvip")]);
    let output = shell.args(arguments).current_dir(dir).output().expect("bash runs");
    assert!(output.status.success(), "{output:?}");
    let times = String::from_utf8_lossy(&output.stderr).replace(['.', ','], "");
    times.split_whitespace().map(|time| time.parse::<u64>().expect("a time")).sum()
}

/// Eight times the size takes 8 times as long if the work is linear, and 64 times if it is
/// quadratic.
#[track_caller]
fn assert_linear(arguments: &[&str], size: usize, repository: impl Fn(usize) -> TempDir) {
    let [small, large] = [size / 8, size].map(|size| cpu_ms(repository(size).path(), arguments));
    assert!(large <= 24 * small.max(10), "{small} ms, and {large} ms for eight times the size");
}

#[test]
fn long_lists_take_linear_time() {
    type Item = fn(usize) -> String;
    let lists: [(&str, Item); 3] = [
        ("names:", |number| format!("{}: n{number}.example", address(number))),
        ("source:\n   to:", |number| format!("- {}", address(number))),
        ("health:", |number| format!("- check-{number}")),
    ];
    for (key, item) in lists {
        assert_linear(&["validate", "."], 65_536, |size| {
            let items: String = (0..size).map(|number| format!("\n    {}", item(number))).collect();
            repository(&pool(
                "web",
                &format!("addresses: [{}-{}]\n  {key}{items}", address(0), address(size - 1)),
            ))
        });
    }
}

#[test]
fn uplink_subnets_take_linear_time() {
    assert_linear(&["validate", "."], 32_768, |size| {
        let subnets: Vec<String> = (0..size).map(|number| address(number) + "/32").collect();
        let addresses = format!("addresses: [{}-{}]", address(0), address(size - 1));
        let uplink = format!("uplink: {{interface: wan0, subnets: [{}]}}", subnets.join(", "));
        repository(&pool("web", &format!("{addresses}\n  {uplink}")))
    });
}

/// The nodes `b`, `c` and `d`.
fn further_nodes() -> String {
    let mut text = String::new();
    for (name, host) in [("b", 2), ("c", 3), ("d", 4)] {
        text += &format!("{HEAD} Node\nmetadata: {{name: {name}}}\n");
        text += &format!("spec: {{address: 10.99.0.{host}}}\n");
    }
    text
}

#[test]
fn node_removal_takes_linear_time() {
    assert_linear(&["node", "remove", "d"], 1_000, |size| {
        let mut text = further_nodes();
        for number in 0..size {
            let spec = format!("addresses: [{}]\n  prefer: [d, a]", address(number));
            text += &pool(&format!("p{number}"), &spec);
        }
        repository(&text)
    });
}

#[test]
fn move_takes_linear_time() {
    assert_linear(&["move", &address(7), "b"], 16_000, |size| {
        let addresses: Vec<String> = (0..size).map(address).collect();
        let spec = format!("addresses: [{}]\n  prefer: [a]", addresses.join(", "));
        repository(&(further_nodes() + &pool("web", &spec)))
    });
}

#[test]
fn chain_of_sites_takes_linear_time() {
    assert_linear(&["validate", "."], 2_000, |size| {
        let folder = TempDir::new().expect("a scratch directory");
        for site in 0..size {
            let after = if site == 0 {
                String::new()
            } else {
                format!("rollout: {{after: [s{}]}}", site - 1)
            };
            let dir = folder.path().join(format!("s{site}"));
            fs::create_dir(&dir).expect("a directory");
            let text =
                cluster(&format!("s{site}"), &after) + &pool("web", "addresses: [10.99.0.100]");
            fs::write(dir.join("all.yaml"), text).expect("a file");
        }
        folder
    });
}

#[test]
fn too_many_checks_are_refused() {
    let validate = |count: usize| {
        let spec = |number: usize| {
            format!(
                "addresses: [{}]\n  health: [{{tcp: \"node:{}\"}}]",
                address(number),
                number + 1
            )
        };
        let folder = repository(
            &(0..count)
                .map(|number| pool(&format!("p{number}"), &spec(number)))
                .collect::<String>(),
        );
        run(&["validate", folder.path().to_str().expect("a path of UTF-8")])
    };
    assert!(validate(2_000).starts_with("exit: 0"));
    let refused = validate(2_001);
    assert!(
        refused.starts_with("exit: 1") && refused.contains("at most 2000 different checks"),
        "{refused}"
    );
}
