//! `rendezvip node` and `rendezvip move`. `tests/rollout/first_pool.py` applies their changes to
//! real hosts.

use std::collections::BTreeMap;
use std::fs;

use crate::home::{Home, text};
use crate::sections::copy;
use crate::top;

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\n";

pub(crate) fn example(name: &str) -> Home {
    let home = Home::new();
    copy(&top().join("examples").join(name), &home.path(""));
    home
}

/// Three nodes, and the pool `web` with this spec.
fn with_pool(spec: &str) -> Home {
    let home = example("minimal-lab");
    fs::write(home.path("pools/web.yaml"), format!("{POOL}metadata: {{name: web}}\nspec:{spec}"))
        .expect("written");
    home
}

/// The owner of each VIP, from `rendezvip plan`.
fn owners(home: &Home) -> BTreeMap<String, String> {
    let plan = home.run("rendezvip plan");
    let rows = plan
        .split("\nOwners\n")
        .skip(1)
        .flat_map(|table| table.lines().skip(1).take_while(|it| !it.is_empty()));
    let words = rows.map(|row| row.split_whitespace().collect::<Vec<_>>());
    words.map(|row| (row[0].to_owned(), row[2].to_owned())).collect()
}

/// Runs a command that must fail and leave every file as it was. Returns stdout and stderr.
pub(crate) fn refused(home: &Home, arguments: &str) -> String {
    let before = home.files();
    let output = home.shell(&format!("rendezvip {arguments}")).output().expect("a shell runs");
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{arguments}: {printed}");
    assert!(home.files() == before, "{arguments} changed a file");
    printed
}

#[test]
fn vip_add_creates_no_second_instance() {
    let home = with_pool(" {addresses: [10.99.0.100], singleInstance: true, together: false}\n");
    let printed = refused(&home, "vip add 10.99.0.101");
    assert!(printed.contains("remove `together: false` first"), "{printed}");
}

/// The names alone would move these pools to other nodes.
#[test]
fn renamed_pool_keeps_its_owner() {
    let home = with_pool(" {addresses: [10.99.0.100-10.99.0.103]}\n");
    let before = owners(&home);
    let mut printed = String::new();
    for arguments in
        ["web --pool a", "10.99.0.100 10.99.0.101 --pool b", "b --pool c", "c --pool d"]
    {
        printed += &home.run(&format!("rendezvip vip move {arguments}"));
        assert_eq!(owners(&home), before, "{arguments}");
    }
    assert!(printed.contains("so that its VIPs stay there"), "{printed}");
}

#[test]
fn vip_takes_its_names_to_another_pool() {
    let home = with_pool(
        "\n  addresses: [10.99.0.100-10.99.0.102] # front\n  names: {10.99.0.101: a.example.com}\n",
    );
    home.run("rendezvip vip move 10.99.0.100 --pool api");
    home.run("rendezvip vip move 10.99.0.101 10.99.0.102 --pool api");
    let file = home.read("pools/web.yaml");
    assert!(!file.contains("name: web") && file.contains("10.99.0.101: a.example.com"), "{file}");
    assert_eq!(owners(&home).len(), 3);
    assert!(refused(&home, "vip move 10.99.0.101 --pool api").contains("already in pool api"));
}

#[test]
fn renamed_node_stays_preferred() {
    let home = with_pool(" {addresses: [10.99.0.100], prefer: [edge-c, edge-a]}\n");
    assert!(home.run("rendezvip node rename edge-c edge-x").contains("set `node: edge-x`"));
    assert_eq!(owners(&home)["10.99.0.100"], "edge-x");
    assert!(refused(&home, "node rename edge-x edge-a").contains("already declared"));
    home.run("rendezvip node remove edge-b");
    assert!(refused(&home, "node rename edge-x edge-y").contains("no quorum"));
}

#[test]
fn drain_empties_a_node_until_resume() {
    for name in ["minimal-lab", "one-file"] {
        let home = example(name);
        let (before, node) = (home.files(), owners(&home).into_values().next().expect("an owner"));
        let printed = home.run(&format!("rendezvip node drain {node}"));
        assert!(printed.contains("\nMoves\n") && printed.contains("cordoned"), "{printed}");
        assert!(owners(&home).values().all(|owner| *owner != node && owner != "-"));
        assert!(
            home.run(&format!("rendezvip node cordon {node}")).starts_with("Nothing to change")
        );
        home.run(&format!("rendezvip node resume {node}"));
        assert!(home.files() == before, "{name}");
    }
}

#[test]
fn encoding_mode_and_comments_stay() {
    let home = example("minimal-lab");
    let node = |cordon: bool| {
        format!(
            "\u{feff}# Zürich\r\napiVersion: rendezvip/v1\r\nkind: Node\r\nmetadata: {{name: edge-a}}\r\nspec:\r\n    \
             cordon: {cordon}   # disk swap\r\n    address: '10.99.0.10'\r\n"
        )
    };
    fs::write(home.path("nodes/edge-a.yaml"), node(true)).expect("written");
    home.run("chmod 640 nodes/edge-a.yaml; rendezvip node resume edge-a");
    assert_eq!(
        (home.read("nodes/edge-a.yaml"), home.mode("nodes/edge-a.yaml")),
        (node(false), 0o640)
    );
}

/// `validate` accepts such files too.
#[test]
fn utf16_and_old_line_ends_are_edited() {
    let home = example("minimal-lab");
    let resumed = "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-a}\nspec:\n  address: 10.99.0.10\n";
    let drained = format!("{resumed}  cordon: true\n");
    let utf16 = format!("\u{feff}{drained}");
    for saved in [
        utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        drained.replace('\n', "\r").into_bytes(),
    ] {
        fs::write(home.path("nodes/edge-a.yaml"), saved).expect("written");
        home.run("rendezvip node resume edge-a");
        assert_eq!(home.read("nodes/edge-a.yaml").trim_start_matches('\u{feff}'), resumed);
    }
}

#[test]
fn comment_after_a_tab_stays() {
    let home = example("minimal-lab");
    let before = home.read("nodes/edge-a.yaml");
    home.run("printf '  cordon: true\\t# disk swap\\n' >>nodes/edge-a.yaml");
    home.run("rendezvip node resume edge-a");
    assert_eq!(home.read("nodes/edge-a.yaml"), before + "  cordon: false\t# disk swap\n");
}

#[test]
fn removal_undoes_an_addition() {
    for (name, first_line) in
        [("minimal-lab", "Created nodes/edge-d.yaml\n"), ("one-file", "Changed vips.yaml\n")]
    {
        let home = example(name);
        let before = home.files();
        let printed = home.run("rendezvip node add edge-d=fd99::13 --witness --label rack=no");
        assert!(printed.starts_with(first_line) && printed.contains("no VIP moves"), "{printed}");
        assert!(home.run("rendezvip export ansible").contains("\"ansible_host\": \"fd99::13\""));
        home.run("rendezvip node remove edge-d");
        assert!(home.files() == before, "{name}");
    }
}

/// The inventory comes from the manifests, which no longer declare the node.
#[test]
fn uninstall_finds_a_removed_node() {
    let home = Home::new();
    home.run("rendezvip init vips --nodes a=10.99.0.10,b=10.99.0.11,c=10.99.0.12,d=fd99::13 --vips 10.99.0.100");
    let before = home.run("vips/ansible/inventory");
    let printed = home.run("rendezvip node remove d --dir vips");
    let (variable, _) = printed
        .lines()
        .find_map(|line| line.split_once(" ansible-playbook rendezvip."))
        .expect("a step");
    assert_ne!(home.run("vips/ansible/inventory"), before);
    assert_eq!(home.run(&format!("{variable} vips/ansible/inventory")), before);
    assert_eq!(home.run("RENDEZVIP_REMOVED=vips/d/fd99::13 vips/ansible/inventory"), before);
    assert!(
        home.run("RENDEZVIP_REMOVED=d vips/ansible/inventory 2>&1 || true")
            .starts_with("error[RV0646]")
    );
}

/// One of two nodes cannot change the voters by itself.
#[test]
fn removal_from_a_pair_names_form() {
    let home = with_pool(" {addresses: [10.99.0.100]}\n");
    assert!(!home.run("rendezvip node remove edge-c").contains("rendezvip form"));
    let printed = home.run("rendezvip node remove edge-b");
    assert!(printed.contains("run on edge-a: rendezvip form --nodes edge-a"), "{printed}");
}

#[test]
fn removed_node_leaves_all_preferences() {
    let other = format!(
        "---\n{POOL}metadata: {{name: b}}\nspec: {{prefer: [edge-c], addresses: [10.99.0.101]}}\n"
    );
    let home = with_pool(&format!(
        "\n  addresses: [10.99.0.100]\n  prefer: [edge-c, edge-b] # fast\n{other}"
    ));
    let before = home.read("pools/web.yaml");
    let printed = home.run("rendezvip node remove edge-c");
    assert!(printed.contains("witness") && printed.contains("risk: "), "{printed}");
    assert_eq!(
        home.read("pools/web.yaml"),
        before.replace("prefer: [edge-c], ", "").replace("edge-c, ", "")
    );
    assert_eq!(owners(&home)["10.99.0.100"], "edge-b");
}

#[test]
fn each_vip_lands_on_the_named_node() {
    let spec = "\n  activeActive: true\n  addresses: [10.99.0.100/30, 10.99.0.110, 'FD99::0:1-fd99::2']\n  names: {'fd99::0:2': a.example.org}\n";
    for node in ["edge-a", "edge-c"] {
        let home = with_pool(spec);
        let vips: Vec<String> = owners(&home).into_keys().collect();
        assert_eq!(vips.len(), 7);
        for vip in vips.iter().rev() {
            home.run(&format!("rendezvip move {vip} {node}"));
            assert_eq!(owners(&home)[vip], node);
        }
        home.run("rendezvip move fd99::2 edge-b");
        let expected =
            |vip: &String| (vip.clone(), if vip == "fd99::2" { "edge-b" } else { node }.to_owned());
        assert_eq!(owners(&home), vips.iter().map(expected).collect());
        assert!(home.run("rendezvip export hosts").contains("a.example.org"));
    }
}

#[test]
fn moved_vip_keeps_settings_and_comments() {
    let home = with_pool(
        "
  addresses:
    - 10.99.0.100-10.99.0.105 # shops
    - 10.99.0.120 # mail
  names:
    10.99.0.101: shop.example.org
    10.99.0.120: mail.example.org
  activeActive: true
  # Port 443 of nginx.
  health: [https]
",
    );
    let before = owners(&home);
    let node = if before["10.99.0.101"] == "edge-a" { "edge-b" } else { "edge-a" };
    let printed = home.run(&format!("git init -q; rendezvip move 10.99.0.101 {node}"));
    insta::assert_snapshot!(format!("{printed}-----\n{}", home.read("pools/web.yaml")));
    assert_eq!(owners(&home).iter().filter(|(vip, owner)| before[*vip] != **owner).count(), 1);
}

#[test]
fn whole_pool_moves_by_name_or_together() {
    for (what, together) in [("web", false), ("10.99.0.101", true)] {
        let home = with_pool(&format!(
            " {{addresses: [10.99.0.100/30], together: {together}, prefer: [edge-a]}}\n"
        ));
        home.run(&format!("rendezvip move {what} edge-b"));
        assert!(home.read("pools/web.yaml").ends_with(" prefer: [edge-b, edge-a]}\n"));
        assert_eq!(owners(&home).into_values().collect::<Vec<_>>(), ["edge-b"; 4]);
    }
}

#[test]
fn next_commands_commit_the_lock_file() {
    let home = Home::new();
    copy(&top().join("examples/two-sites"), &home.path("my vips"));
    home.run(
        "git init -q --bare origin; cd 'my vips'; rendezvip render .; git init -q -b main; git add .; git commit -qm 1",
    );
    home.run("cd 'my vips'; git remote add origin ../origin; git push -qu origin main");
    let paris = home.run("rendezvip plan 'my vips/paris'");
    let node =
        paris.lines().last().and_then(|row| row.split_whitespace().nth(2)).expect("an owner");
    let printed = home.run(&format!("rendezvip node drain {node} --dir 'my vips'"));
    let steps = printed.split_once("Next:\n").expect("next steps").1;
    home.run(
        steps
            .strip_suffix("  rendezvip wait --repo . --cluster paris\n")
            .expect("the last step waits"),
    );
    assert_eq!(
        home.run("git -C origin diff --name-only main~ main"),
        "paris/nodes.yaml\nparis/placement.lock.yaml\n"
    );
    home.run("rendezvip render --check 'my vips'");
}

#[test]
fn refusals_name_place_and_remedy() {
    let mut all = String::new();
    for (spec, before, arguments) in [
        ("", "true", "node drain edge-x"),
        ("", "true", "node add edge-a=10.99.0.13"),
        ("", "true", "node add edge-d=10.99.0.100"),
        ("", "true", "node add edge-d=10.99.0.13 --cluster other"),
        ("", "echo '# notes' >nodes/edge-d.yaml", "node add edge-d=10.99.0.13"),
        ("", "mv nodes/edge-a.yaml a.txt; ln -s ../a.txt nodes/edge-a.yaml", "node drain edge-a"),
        (
            "",
            "rendezvip render .; mv placement.lock.yaml a.txt; ln -s a.txt placement.lock.yaml",
            "node drain edge-a",
        ),
        (", wrong: 1", "true", "node drain edge-a"),
        ("", "true", "move 10.99.0.99 edge-a"),
        ("", "rendezvip node drain edge-a", "move web edge-a"),
        ("", "rendezvip node add w=10.99.0.13 --witness", "move web w"),
        (", suspend: true", "true", "move web edge-a"),
        (", failback: manual", "true", "move web edge-a"),
        (", source: {to: any}", "true", "move 10.99.0.100 edge-a"),
    ] {
        let home =
            with_pool(&format!(" {{addresses: [10.99.0.100/30]{spec}, activeActive: true}}\n"));
        home.run(before);
        all += &format!("$ rendezvip {arguments}\n{}\n", refused(&home, arguments));
    }
    all += &refused(&example("one-rack"), "move storage r3-a");
    all += &refused(&example("two-sites"), "node add new=10.99.0.13");
    insta::assert_snapshot!(all);
}

/// `prefer` in a shared file would name a node that the other clusters do not declare.
#[test]
fn change_must_suit_all_clusters() {
    let home = example("three-sites");
    let node = owners(&home).into_values().next().expect("an owner");
    let printed = refused(&home, &format!("move dns {node}"));
    assert!(
        printed.contains("common/dns.yaml") && printed.contains("is not declared"),
        "{printed}"
    );
}

#[test]
fn vip_removal_undoes_an_addition() {
    for spec in [
        " {addresses: [10.99.0.100]}\n",
        "\n  addresses:\n  - '10.99.0.100' # shop\n  names:\n    10.99.0.100: a.example.org\n  virtualMac: auto\n",
        "\n  addresses: [\n    10.99.0.100, # shop\n  ]\n",
    ] {
        let home = with_pool(spec);
        let before = home.read("pools/web.yaml");
        for vip in ["10.99.0.50", "fd99::50"] {
            home.run(&format!("rendezvip vip add {vip} --name b.example.org --name c.example.org"));
            let hosts = home.run("rendezvip export hosts");
            assert!(
                hosts.lines().any(|line| line.starts_with(vip) && line.contains("c.example.org")),
                "{hosts}"
            );
            home.run(&format!("rendezvip vip remove {vip}"));
            assert_eq!(home.read("pools/web.yaml"), before);
        }
    }
}

#[test]
fn picked_address_is_free() {
    let home = with_pool(" {addresses: [10.99.0.2-10.99.0.8], neighbours: {ask: [10.99.0.9]}}\n");
    for (from, picked) in [
        ("10.99.0.0/24", "10.99.0.13"),
        ("10.99.0.96/27", "10.99.0.97"),
        ("203.0.113.64/27", "203.0.113.66"),
        ("fd99::/64", "fd99::2"),
    ] {
        let printed = home.run(&format!("rendezvip vip add --pool web --from {from}"));
        assert!(
            printed.contains(&format!("Picked {picked}.")) && owners(&home).contains_key(picked),
            "{printed}"
        );
    }
}

/// A VIP moves to another pool in two commands, and only the second one's commit is made.
#[test]
fn printed_commit_has_earlier_edits() {
    let home = with_pool(" {addresses: [10.99.0.100, 10.99.0.101]}\n");
    let printed = home.run(
        "sed 's/web/db/; s/0\\.10/0.11/g' pools/web.yaml >pools/db.yaml
         git init -q; git add .; git commit -qm Start; echo 'on: push' >other.yaml
         rendezvip vip remove 10.99.0.101 >/dev/null; rendezvip vip add 10.99.0.101 --pool db",
    );
    assert!(printed.contains("git add -- pools/db.yaml pools/web.yaml && "), "{printed}");
}

#[test]
fn removal_of_a_node_begins_with_its_drain() {
    let printed = example("minimal-lab").run("rendezvip node remove edge-c");
    assert!(printed.contains("Next:\n  # If edge-c runs, let its connections finish"), "{printed}");
}

#[test]
fn vip_refusals_change_nothing() {
    let home = with_pool(" {addresses: [10.99.0.100], avoidBuggyIPs: true}\n");
    for (arguments, reason) in [
        ("add 10.99.0.100", "already in pool web"),
        ("add 10.99.0.10", "the address of node"),
        ("add 10.99.1.0", "avoidBuggyIPs"),
        ("add 10.99.0.101 --pool wbe", "name one with --pool: web"),
        ("add --from 10.99.0.10-10.99.0.12", "no free address"),
        ("add --from ff00::/8", "no free address"),
        ("remove 10.99.0.101", "not a declared VIP"),
        ("remove 10.99.0.100", "allowEmpty"),
    ] {
        let printed = refused(&home, &format!("vip {arguments}"));
        assert!(printed.contains(reason), "{arguments}: {printed}");
    }
}

/// The first removal splits a range, and the second takes the last VIP of a pool.
#[test]
fn steps_work_with_a_protected_branch() {
    let db = format!("---\n{POOL}metadata: {{name: db}}\nspec: {{addresses: [10.99.0.110]}}\n");
    let home = with_pool(&format!(" {{addresses: [10.99.0.100/30]}}\n{db}"));
    home.run(
        "touch .gitlab-ci.yml; git init -q -b main; git add .; git commit -qm 1; git init -q --bare .origin; \
         git remote add origin .origin; git push -qu origin main; mkdir -p .origin/hooks; \
         printf '#!/bin/sh\\n[ $1 != refs/heads/main ]\\n' >.origin/hooks/update; chmod +x .origin/hooks/update",
    );
    let review = "rendezvip plan --merge-into origin/main --fail-on risk; git -C .origin branch -f main $(git rev-parse HEAD)";
    for vip in ["10.99.0.101", "10.99.0.110"] {
        let printed = home.run(&format!("rendezvip vip remove {vip}"));
        let steps = printed.split_once("Next:\n").expect("next steps").1;
        let steps = steps.strip_suffix("  rendezvip wait --repo .\n").expect("the last step waits");
        home.run(&steps.replace("# Open a pull request, and merge it.", review));
        assert_eq!(home.run("git status -sb -uno"), "## main...origin/main\n");
    }
    assert_eq!(
        owners(&home).into_keys().collect::<Vec<_>>(),
        ["10.99.0.100", "10.99.0.102", "10.99.0.103"]
    );
}

#[test]
fn moved_vip_keeps_its_virtual_mac() {
    let home = with_pool(
        " {addresses: [10.99.0.100/30], activeActive: true, virtualMac: auto, virtualMacs: {10.99.0.101: '02:00:00:00:00:07'}}\n",
    );
    for (vip, mac) in [("10.99.0.100", "02:76:0a:63:00:64"), ("10.99.0.101", "02:00:00:00:00:07")] {
        let printed = home.run(&format!("rendezvip move {vip} edge-b"));
        assert!(
            printed.contains(&format!(" {vip}={mac}\n")) && !printed.contains("untried"),
            "{printed}"
        );
        assert_eq!(owners(&home)[vip], "edge-b");
    }
}
