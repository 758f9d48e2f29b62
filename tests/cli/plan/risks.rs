//! The colour of pull requests under `--fail-on risk`, and trailers that accept a risk.

use super::Change;
use super::truth::says;
use crate::home::Home;

const DB: &str = "addresses: [10.99.0.110]\n  prefer: [edge-c]";

/// A cluster that runs `main`, with the branch of a pull request checked out.
fn running(dead: &str) -> Change {
    let change = Change::new();
    change.git(&["branch", "--move", "main"]);
    change.runs(dead);
    change.git(&["add", "--all"]);
    change.git(&["checkout", "--quiet", "-b", "request"]);
    change
}

impl Change {
    /// Commits what a shell script changes in the directory of the manifests.
    pub(super) fn edit(&self, script: &str) {
        Home::new().run(&format!("cd {}; {script}", self.dir().display()));
        self.commit_all();
    }

    fn check(&self, fail_on: &str) -> String {
        self.run("plan", &["--merge-into", "main", "--fail-on", fail_on, "--format", "markdown"])
    }

    fn add_trailer(&self, trailer: &str) {
        self.git(&["commit", "--quiet", "--allow-empty", "-m", "Accept", "-m", trailer]);
    }
}

#[test]
fn untried_settings_of_pools_are_red() {
    let change = running("");
    for (setting, reason) in [
        ("attach: none", "no host has the address"),
        ("virtualMac: auto", "new virtual MAC address"),
        ("spread: flows", "`spread` needs"),
        ("uplink: {interface: eth0, subnets: [10.99.0.96/27]}", "gateway of `uplink`"),
        ("health: [{tcp: 'localhost:8443'}]\n  ifAllFail: release", "no node has run the check"),
        ("health: [{tcp: 'node:8443'}]\n  ifAllFail: release", "--try-checks` tries it"),
    ] {
        change.pool("db", &format!("{DB}\n  {setting}"));
        change.commit_all();
        let at_stake = "At stake: 1 VIP of pool db (`10.99.0.110`)";
        says(&change.check("risk"), &["exit: 1", "plan: ⚠️ an untried change", reason, at_stake]);
        says(&change.check("quorum,upgrade,removed,unserved,unknown-check"), &["exit: 0"]);
    }
}

#[test]
fn harmful_requests_are_red() {
    let allow = "mkdir -p ansible/group_vars; touch ansible/.rendezvipignore; \
                 echo 'node_allow: {prefixes: [10.99.0.96/29]}' >ansible/group_vars/all.yml";
    for (script, reason) in [
        ("sed -i s/10.99.0./10.99.9./ nodes/*", "no node has reached edge-a at `10.99.9.10:7847`"),
        ("rendezvip node add edge-d=10.99.9.13", "no node has reached edge-d"),
        ("sed -i s/edge-a/edge-x/ nodes/*", "renames edge-a"),
        (
            "sed -i '$a\\  cordon: true' nodes/*; rendezvip node add d=10.99.0.13",
            "no status shows that d can take over",
        ),
        ("rm nodes/edge-a.yaml", "plan: ⚠️ the quorum is at risk"),
        ("echo '  health: [hapoxy]' >>pools/db.yaml", "plan: ⚠️ a check is unknown"),
        ("mv pools/db.yaml pools/db.ymal", "`pools/db.ymal:1:1`: no node reads this file"),
        ("sed -i 's/110/110, 10.99.0.1/' pools/db.yaml", "a usual address for the router"),
        ("sed -i 's/110/110, 10.99.0.77/' pools/db.yaml", "the default gateway of edge-c"),
        ("echo 'spec: {failover: {heartbeat: 20ms}}' >>cluster.yaml", "shortens the failover time"),
        (
            "sed -i s/db/renamed/ pools/db.yaml; echo '  attach: none' >>pools/db.yaml",
            "1 VIP of pool renamed",
        ),
        (allow, "once the playbook runs. At stake: 3 VIPs"),
    ] {
        let change = running("");
        change.edit(script);
        says(&change.check("risk"), &["exit: 1", reason, "**Next:**"]);
    }
}

#[test]
fn routine_requests_are_green() {
    for (dead, script) in [
        ("", "sed -i s/105/109/ pools/web.yaml"),
        ("", "rendezvip move 10.99.0.101 edge-a"),
        ("", "rendezvip node add edge-d=10.99.0.13"),
        (
            "",
            "echo '  health: [haproxy, {tcp: \"localhost:80\"}]\n  ifAllFail: takeOver' >>pools/db.yaml",
        ),
        ("", "echo '  interfaces: [eth0]' >>pools/db.yaml"),
        // No node has a subnet for this VIP.
        ("", "sed -i 's/, \"fd99::100\"//' pools/web.yaml"),
        ("edge-b", "rendezvip node drain edge-a"),
        ("edge-b", "sed -i s/0.11/0.21/ nodes/edge-b.yaml"),
    ] {
        let change = running(dead);
        change.edit(script);
        let plan = change.check("risk");
        assert!(plan.starts_with("exit: 0") && !plan.contains('⚠'), "{script}: {plan}");
        assert!(!plan.contains("Risk"), "{script}: {plan}");
    }
}

/// The plan for a script's change of the pool `db`, which has these settings before.
fn plan_of_edit(settings: &str, script: &str) -> String {
    let change = Change::new();
    change.pool("db", &format!("{DB}\n  {settings}"));
    change.commit_all();
    change.edit(script);
    change.run("plan", &["--base", "HEAD~", "--fail-on", "risk"])
}

#[test]
fn lost_protection_is_red() {
    let single = "singleInstance: true";
    let apart = "singleInstance: true\n  together: false";
    let checked = "health: [{tcp: 'node:5432'}]";
    for (settings, script, reason) in [
        ("", "sed -i s/db/sql/ pools/db.yaml", "`rendezvip-pool@db.target`"),
        (apart, "sed -i s/110/110-10.99.0.112/ pools/db.yaml", "each of them starts"),
        (single, "sed -i s/singleInstance/activeActive/ pools/db.yaml", "starts a second one"),
        (single, "sed -i /single/d pools/db.yaml", "moves again"),
        (single, "echo '  failback: {after: 1s}' >>pools/db.yaml", "moves again"),
        (checked, "sed -i s/5432/5423/ pools/db.yaml", "no node can take over if it fails"),
        (checked, "sed -i /health/d pools/db.yaml", "without the check `tcp://node:5432`"),
        ("", "echo '  partition: available' >>pools/db.yaml", "can cause split brain"),
        ("", "echo 'spec: {failover: {heartbeat: 10s}}' >>cluster.yaml", "168ms to 16800ms"),
    ] {
        says(&plan_of_edit(settings, script), &["exit: 1", reason]);
    }
}

/// Each setting is there for a reason, which the plan names when the setting goes or is overridden.
#[test]
fn weakened_settings_are_red() {
    let primary = "singleInstance: true\n  health: [{tcp: 'node:5432'}]";
    let promoted = format!("{primary}\n  ifAllFail: takeOver");
    let remove_last = "sed -i '$d' pools/db.yaml";
    for (settings, script, reason) in [
        (promoted.as_str(), remove_last, "no hook can promote one"),
        (primary, "echo '  ifAllFail: keep' >>pools/db.yaml", "still sent to one of them"),
        (primary, "echo '  handover: {linger: 5m}' >>pools/db.yaml", "two nodes at once"),
        (primary, "echo 'spec: {failover: {patience: 0s}}' >>cluster.yaml", "0ms instead of 3s"),
        (primary, "sed -i 's/{tcp/{interval: 30s, tcp/' pools/db.yaml", "instead of 2s"),
        ("singleInstance: true\n  handover: {finish: 30s}", remove_last, "0ms instead of 30s"),
        ("failover: {patience: 0s}\n  handover: {linger: 0s}", remove_last, "two nodes at once"),
        (primary, "sed -i 's/{tcp/{rise: 60, tcp/' pools/db.yaml", "a new primary after"),
        ("services: {namespaces: [a, b]}", "sed -i 's/a, b/a/' pools/db.yaml", "fewer Services"),
        (
            "source: {to: any}",
            "echo '  source: {to: [10.1.0.0/16]}' >>pools/web.yaml",
            "another source",
        ),
        ("attach: loopback", remove_last, "cannot start there"),
        ("virtualMac: auto", remove_last, "removed virtual MAC address"),
        ("neighbours: {ask: [10.99.0.7]}", remove_last, "no longer has `10.99.0.7`"),
        ("source: {to: any}", remove_last, "another source address"),
        ("source: {to: any}", "sed -i s/110/109-10.99.0.110/ pools/db.yaml", "another source"),
        ("", "sed -i '$a\\  weight: 0' nodes/edge-[ab].yaml", "loses its last standby"),
    ] {
        says(&plan_of_edit(settings, script), &["exit: 1", reason]);
    }
}

/// Two routers whose LANs are in two pools.
#[test]
fn weakened_routers_are_red() {
    for (script, expected) in [
        ("sed -i /tieBreaker/d cluster.yaml", &["exit: 1", "cut off takes the VIPs too"][..]),
        ("sed -i s/edge-c/edge-b/ pools/db.yaml", &["exit: 1", "another router than pool web"]),
        ("sed -i s/edge-c/edge-b/ pools/*", &["exit: 0"]),
    ] {
        let change = Change::new();
        let router = format!("{DB}\n  gateway: true\n  partition: available");
        change.pool("db", &router);
        change.pool("web", &router.replace("110", "100"));
        change.edit("rm nodes/edge-a.yaml; echo 'spec: {tieBreaker: gateway}' >>cluster.yaml");
        change.edit(script);
        says(&change.run("plan", &["--base", "HEAD~", "--fail-on", "risk"]), expected);
    }
}

#[test]
fn lost_checks_and_hooks_are_red() {
    for (script, expected) in [
        ("sed -i s/primary/master/ all.yml", &["exit: 1", "removes `node_checks.primary`"][..]),
        ("sed -i s/probe/other/ all.yml", &["exit: 1", "changes `node_checks.primary`"]),
        ("sed -i /hooks/d all.yml", &["exit: 1", "removes `node_hooks.acquired`"]),
        ("sed -i 's/{exec/{rise: 1, exec/' all.yml", &["exit: 0"]),
        ("mv all.yml nodes.yml", &["exit: 0"]),
    ] {
        let change = Change::new();
        change.pool("db", &format!("{DB}\n  health: [primary]"));
        change.write("vips/ansible/.rendezvipignore", "");
        change.write(
            "vips/ansible/group_vars/all.yml",
            "node_checks: {primary: {exec: [/probe]}}\nnode_hooks: {acquired: [/promote]}\n",
        );
        change.commit_all();
        change.edit(&format!("cd ansible/group_vars; {script}"));
        says(&change.run("plan", &["--base", "HEAD~", "--fail-on", "risk"]), expected);
    }
}

#[test]
fn separated_vips_are_red() {
    let script = "rendezvip vip add 10.99.0.111 --pool db
                  git -c user.name=A -c user.email=a@lab.example commit -qam Add
                  sed -i /together/d pools/db.yaml";
    says(&plan_of_edit("together: true", script), &["exit: 1", "always had the same owner"]);
}

#[test]
fn slight_loss_is_green_and_named() {
    let script = "echo 'spec: {failover: {heartbeat: 200ms}}' >>cluster.yaml";
    says(&plan_of_edit("", script), &["exit: 0", "grows from 168ms to 336ms"]);
    let broker = "handover: {linger: 0s}\n  failover: {patience: 0s}";
    let script = "sed -i s/110/110-10.99.0.111/ pools/db.yaml";
    says(&plan_of_edit(broker, script), &["exit: 0", "use different nodes"]);
    let script = "echo '  weight: 0' >>nodes/edge-a.yaml
                  git -c user.name=A -c user.email=a@lab.example commit -qam Witness
                  sed -i /weight/d nodes/edge-a.yaml";
    says(&plan_of_edit("", script), &["exit: 0", "edge-a can now own the VIPs"]);
}

#[test]
fn added_vips_share_the_single_instance() {
    let script = "for last in 111 112; do rendezvip vip add 10.99.0.$last --pool db; done";
    says(&plan_of_edit("singleInstance: true", script), &["exit: 0"]);
}

#[test]
fn renamed_pool_keeps_its_settings() {
    let plan = plan_of_edit("singleInstance: true", "sed -i s/db/sql/ pools/db.yaml");
    assert!(!plan.contains("singleInstance"), "{plan}");
}

/// Like [`running`], but the pool `db` prefers edge-a, and has a check that only edge-c passes.
fn with_one_healthy_node(setting: &str) -> Change {
    let change = running("");
    let spec = "addresses: [10.99.0.110]\n  prefer: [edge-a]\n  health: [{tcp: 'node:5432'}]";
    change.pool("db", &format!("{spec}\n  {setting}"));
    change.commit_all();
    change.git(&["branch", "--force", "main"]);
    change.git(&["checkout", "--quiet", "rendezvip/status"]);
    change.edit(
        "git checkout main pools
         sed -i 's/alive/alive, failingChecks: [tcp-node-5432]/' status/nodes/edge-[ab].yaml",
    );
    change.git(&["checkout", "--quiet", "request"]);
    change
}

#[test]
fn move_away_from_the_service_is_red() {
    for (setting, script) in [
        ("ifAllFail: keep", "rendezvip node drain edge-c"),
        ("ifAllFail: keep", "echo '  weight: 0' >>nodes/edge-c.yaml"),
        ("ifAllFail: keep", "sed -i '/health/d; /ifAll/d; s/db/other/' pools/db.yaml"),
        ("ifAllFail: release", "sed -i s/release/takeOver/ pools/*; rendezvip node drain edge-c"),
        ("spread: flows", "sed -i '/health/d; s/edge-a/edge-c/' pools/db.yaml"),
    ] {
        let change = with_one_healthy_node(setting);
        change.edit(script);
        let plan = change.check("risk");
        says(&plan, &["exit: 1", "move to edge-a, which fails the check `tcp://node:5432`"]);
        assert!(!plan.contains("passes again"), "{plan}");
    }
}

#[test]
fn failing_standby_blocks_no_routine_work() {
    for (setting, script) in [
        ("ifAllFail: keep", "rendezvip node drain edge-a"),
        ("ifAllFail: release", "sed -i 's/{tcp/{fall: 5, tcp/' pools/db.yaml"),
        ("ifAllFail: takeOver", "rendezvip node drain edge-c"),
        ("spread: flows", "sed -i s/105/109/ pools/web.yaml"),
    ] {
        let change = with_one_healthy_node(setting);
        change.edit(script);
        says(&change.check("risk"), &["exit: 0"]);
    }
}

#[test]
fn trailer_accepts_only_its_risk() {
    let change = running("");
    change.edit("rm pools/db.yaml");
    change.add_trailer("Accept-Risk: untried\nAccept-Risk: removed web 10.99.0.111\nAccept-Risk:");
    says(&change.check("risk"), &["exit: 1", "- `Accept-Risk: removed 10.99.0.110`"]);
    change.add_trailer("Accept-Risk: removed 10.99.0.110");
    says(&change.check("risk"), &["exit: 0", "served VIPs stop (accepted)", "**Accepted risk:**"]);
    says(&change.check("removed"), &["exit: 1"]);
    change.edit("sed -i s/105/104/ pools/web.yaml");
    says(&change.check("risk"), &["exit: 0"]);
}

#[test]
fn merged_trailer_accepts_nothing() {
    let change = running("");
    change.add_trailer("Accept-Risk: removed");
    change.git(&["branch", "--force", "main"]);
    change.edit("rm pools/db.yaml");
    says(&change.check("risk"), &["exit: 1"]);
}

/// The drain is harmless only if the other nodes are alive, which the status knows.
#[test]
fn status_in_another_repository_is_read() {
    let change = running("");
    let server = Home::new();
    server.run("git init -q --bare status.git");
    let url = server.path("status.git").display().to_string();
    change.git(&["push", "--quiet", &url, "rendezvip/status"]);
    change.git(&["branch", "-D", "rendezvip/status"]);
    change.edit("rendezvip node drain edge-a");
    says(
        &change.check("risk"),
        &["exit: 1", "no status shows", "git remote add rendezvip-status URL"],
    );
    change.git(&["remote", "add", "rendezvip-status", &url]);
    says(
        &change.run("plan", &["--merge-into", "main", "--fetch", "--fail-on", "risk"]),
        &["exit: 0"],
    );
    says(&change.run("report", &["--fetch"]), &["have not loaded the commit yet"]);
    let status = crate::run(&["status", "--repo", change.dir().to_str().unwrap()]);
    says(&status, &["stdout -----\nthis clone's copy of the status is ", "--fetch updates it"]);
}

#[test]
fn comments_link_to_the_status() {
    let change = running("");
    change.write(".gitea/workflows/rendezvip.yaml", "");
    change.git(&["remote", "add", "origin", "https://ci:secret@git.example/team/vips.git"]);
    let link =
        "[Current status](<https://git.example/team/vips/src/branch/rendezvip/status/vips/status>)";
    says(&change.check("risk"), &[link]);
    says(&change.run("report", &[]), &[link]);
}

/// GitHub signs its merges, also if no node verifies commits.
#[test]
fn status_commits_for_a_signed_branch_get_a_note() {
    if crate::needs::program("openssh-client", "ssh-keygen").is_none() {
        return;
    }
    let change = running("");
    change.add_trailer("Rendezvip-Scribe: edge-a");
    says(&change.check("risk"), &["exit: 0"]);
    Home::new().run(&format!(
        "ssh-keygen -qt ed25519 -N '' -f ~/key; cd {}; git checkout -q main
         git -c gpg.format=ssh commit -q --allow-empty -m Signed -S$HOME/key; git checkout -q request",
        change.dir().display()
    ));
    says(&change.check("risk"), &["exit: 0", "status commits of edge-a", "squash"]);
}

#[test]
fn other_hash_names_the_remedy() {
    let (change, remedy) = (Change::new(), "--object-format=sha1");
    change.write(
        ".git/config",
        "[core]\nrepositoryFormatVersion = 1\n[extensions]\nobjectFormat = sha256\n",
    );
    says(&change.run("plan", &["--base", "HEAD"]), &["exit: 1", remedy]);
    says(&change.run("report", &[]), &["exit: 1", remedy]);
    let top = change.dir().join("..");
    says(&crate::run(&["init", "--update", top.to_str().unwrap()]), &["exit: 1", remedy]);
    says(&crate::run(&["status", "--repo", change.dir().to_str().unwrap()]), &["exit: 1", remedy]);
}

#[test]
fn boolean_virtual_mac_suggests_auto() {
    let change = Change::new();
    change.pool("db", &format!("{DB}\n  virtualMac: true"));
    says(&change.run("plan", &[]), &["exit: 1", "write `auto`"]);
}

#[test]
fn picked_vip_is_no_gateway() {
    let change = running("");
    change.edit("rendezvip vip add --pool db --from 10.99.0.77-10.99.0.78");
    says(&change.check("risk"), &["exit: 0", "10.99.0.78"]);
}

/// Only edge-c passes the database's check, and only edge-c has eth1.
#[test]
fn unfit_last_standby_is_red() {
    let check = "health: [{http: 'http://node:8008/primary'}]";
    let change = Change::new();
    change.pool("db", &format!("{DB}\n  {check}"));
    let standby = "failingChecks: [http-node-8008-primary], subnets: {eth0: [10.99.0.0/24]}";
    let primary = "subnets: {eth0: [10.99.0.0/24], eth1: [10.99.0.0/24]}";
    for (node, facts) in [("edge-a", standby), ("edge-b", standby), ("edge-c", primary)] {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\n\
             status: {{conditions: [], state: alive, {facts}}}\n"
        );
        change.write(&format!("vips/status/nodes/{node}.yaml"), &text);
    }
    change.commit("rendezvip/status");
    let plan = |setting: &str| {
        change.pool("web", &format!("addresses: [10.99.0.100-10.99.0.105]\n  {setting}"));
        change.run("plan", &["--running", "--fail-on", "risk"])
    };
    let risk = "risk: the pool loses its last standby";
    let cause = "node edge-a: check http://node:8008/primary fails";
    says(&plan(check), &["exit: 1", risk, cause]);
    says(&plan("interfaces: [eth1]"), &["exit: 1", risk]);
    says(&plan(&format!("{check}\n  ifAllFail: takeOver")), &["exit: 0"]);
}

#[test]
fn renamed_node_needs_its_new_name() {
    says(&plan_of_edit("", "sed -i s/edge-a/edge-z/ nodes/*.yaml"), &["set `node: edge-z`"]);
}
