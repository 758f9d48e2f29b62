//! Repositories as people have them: with only pools, and with the files of other programs.

use std::fs;

use crate::home::{Home, text};

const NODES: &str = "--nodes edge-a=10.99.0.10,edge-b=10.99.0.11,edge-c=10.99.0.12";
const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                   spec:\n  addresses: [10.99.0.100-10.99.0.105]\n";

/// A home with these files.
fn with_files(files: &[(&str, &str)]) -> Home {
    let home = Home::new();
    for (path, content) in files {
        write(&home, path, content);
    }
    home
}

fn write(home: &Home, path: &str, content: &str) {
    let path = home.path(path);
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, content).expect("it is written");
}

/// Runs a command that must fail and change no file. Returns its output.
fn refused(home: &Home, command: &str) -> String {
    let before = home.files();
    let output = home.shell(&format!("{command} 2>&1")).output().expect("a shell runs");
    assert_eq!(output.status.code(), Some(1), "{command}: {}", text(&output.stdout));
    assert!(home.files() == before, "{command}");
    text(&output.stdout)
}

#[test]
fn validate_names_all_that_pools_lack() {
    insta::assert_snapshot!(refused(&with_files(&[("web.yaml", WEB)]), "rendezvip validate"), @"
    .:1:1: error[RV0201]: no Cluster is declared
       = help: `rendezvip lab DIR` tries these pools as they are, and `rendezvip init DIR` adds a Cluster and Nodes for your hosts

    .:1:1: error[RV0203]: no Node is declared
       = help: add a `kind: Node` for each machine, such as with `rendezvip node add NAME=ADDRESS`

    2 errors
    ");
}

#[test]
fn init_commits_the_existing_pools() {
    for (flags, pools) in [
        ("", "1 pool, 6 VIPs"),
        ("--vips 10.99.0.100-10.99.0.105", "1 pool, 6 VIPs"),
        ("--vips 10.99.0.110 --pool db --single-instance", "2 pools, 7 VIPs"),
    ] {
        let home = with_files(&[("vips/pools/web.yaml", WEB), ("vips/mkdocs.yml", "nav: []\n")]);
        let printed = home.run(&format!("rendezvip init vips {NODES} --url /srv/v.git {flags}"));
        assert!(printed.contains("Kept your pools in pools/web.yaml."), "{printed}");
        assert_eq!(home.read("vips/pools/web.yaml"), WEB);
        let verdict = home.run("cd vips; git commit -qm new; rendezvip validate --revision HEAD");
        assert!(verdict.starts_with(&format!("fine: cluster vips, 3 nodes, {pools}")), "{verdict}");
        assert_eq!(home.run("git -C vips status --porcelain"), "?? mkdocs.yml\n");
    }
}

/// `init` does not edit a pool, so it cannot make one available to a lone host.
#[test]
fn init_promises_a_pair_nothing_untrue() {
    let home = with_files(&[("vips/web.yaml", WEB)]);
    let printed = home.run("rendezvip init vips --nodes a=10.99.0.10,b=10.99.0.11 2>&1");
    assert!(printed.contains("RV0291") && !printed.contains("serves alone"), "{printed}");
}

#[test]
fn init_leaves_no_invalid_repository() {
    let typo = WEB.replace("addresses", "adresses");
    let other_name = WEB.replace("web", "shop");
    for (path, content, flags, cause) in [
        ("vips/web.yaml", typo.as_str(), "", "web.yaml:5:3: error[RV0120]"),
        ("vips/web.yaml", WEB, "--vips 10.99.0.110", "name a further pool with --pool"),
        ("vips/web.yaml", WEB, "--check localhost:80", "apply to a new pool"),
        ("vips/web.yaml", &other_name, "--vips 10.99.0.105-10.99.0.106", "RV0214"),
        ("vips/ansible/web.yaml", WEB, "", "move it out of ansible/"),
        ("vips/export.yaml", "", "--vips 10.99.0.110", "RV0116"),
        ("vips/.rendezvipignore", "", "--vips 10.99.0.110", "would not read all new manifests"),
    ] {
        let home = with_files(&[(path, content)]);
        let printed = refused(&home, &format!("rendezvip init vips {NODES} {flags}"));
        assert!(printed.contains(cause), "{flags}: {printed}");
    }
}

#[test]
fn node_add_declares_a_first_node() {
    let cluster = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: prod}\n";
    for (files, name) in [
        (&[("vips/web.yaml", WEB)][..], "vips"),
        (&[("vips/web.yaml", WEB), ("vips/prod.yaml", cluster)], "prod"),
    ] {
        let home = with_files(files);
        home.run("cd vips; for n in 1 2 3; do rendezvip node add edge-$n=10.99.0.$n; done");
        let verdict = home.run("rendezvip validate vips");
        assert!(
            verdict.starts_with(&format!("fine: cluster {name}, 3 nodes, 1 pool")),
            "{verdict}"
        );
    }
    let home = with_files(&[("web.yaml", WEB)]);
    let printed = refused(&home, "rendezvip node add a=10.99.0.100 --cluster lab");
    assert!(printed.contains("RV0215"), "{printed}");
}

/// The directory `pools/` of a complete repository has only pools too.
#[test]
fn subdirectory_gets_no_second_cluster() {
    let home = Home::new();
    home.run(&format!("rendezvip init vips {NODES} --vips 10.99.0.100"));
    for command in ["node add edge-d=10.99.0.13".to_owned(), format!("init . {NODES}")] {
        let printed = refused(&home, &format!("cd vips/pools; rendezvip {command}"));
        assert!(printed.contains("vips/cluster.yaml"), "{printed}");
    }
}

#[test]
fn other_programs_files_do_no_harm() {
    let home = Home::new();
    home.run(&format!("rendezvip init vips {NODES} --vips 10.99.0.100"));
    let outputs = || home.run("rendezvip validate vips; rendezvip init --bundle vips");
    let alone = outputs();
    for (path, content) in [
        ("azure-pipelines.yml", "steps:\n- script: rendezvip validate\n"),
        ("roles/lb/tasks/main.yml", "- copy: {content: 'apiVersion: rendezvip/v1'}\n"),
        ("roles/lb/vars/main.yml", "---\n"),
        ("chart/templates/db.yaml", "{{- if .Values.db }}\napiVersion: v1\nkind: Node\n{{- end }}"),
        ("status/nodes/edge-a.yaml", "apiVersion: rendezvip/v1\nkind: NodeStatus\n"),
        ("status/state.yaml", "apiVersion: rendezvip/v1\nkind: ClusterState\n"),
    ] {
        write(&home, &format!("vips/{path}"), content);
    }
    assert_eq!(outputs(), alone);
}

#[test]
fn pool_in_status_is_named() {
    let home = Home::new();
    home.run(&format!("rendezvip init vips {NODES} --vips 10.99.0.110 --pool db --url /srv/v.git"));
    write(&home, "vips/status/pools/web.yaml", WEB);
    let on_disk = home.run("cd vips; git add .; git commit -qm new; rendezvip validate");
    assert!(on_disk.starts_with("status:1:1: warning[RV0117]"), "{on_disk}");
    assert_eq!(home.run("rendezvip validate vips --revision HEAD"), on_disk);
}

/// Kubernetes mounts each entry of a ConfigMap as a link into a hidden directory.
#[test]
fn pool_behind_a_mounted_link_is_named() {
    let home = with_files(&[("mount/..2027/pools/public/web.yaml", WEB)]);
    let verdict = home.run(&format!(
        "rendezvip init vips {NODES} --vips 10.99.0.110 --pool db >/dev/null
         cd mount; rendezvip init --bundle ../vips >..2027/all.yaml
         ln -s ..2027 ..data; ln -s ..data/all.yaml ..data/pools .; rendezvip validate"
    ));
    assert!(verdict.starts_with("pools:1:1: warning[RV0117]: this symbolic link"), "{verdict}");
    assert!(verdict.contains("with 1 warning"), "{verdict}");
}

#[test]
fn repo_option_works_with_every_command() {
    let home = Home::new();
    home.run(&format!("rendezvip init --repo mine {NODES} --vips 10.99.0.100 --url /srv/v.git"));
    home.run("git -C mine commit -qm new");
    for command in ["validate", "plan", "report", "render --check", "export json", "init --bundle"]
    {
        let output = |dir: &str| home.run(&format!("rendezvip {command} {dir} 2>&1 || echo $?"));
        assert_eq!(output("--repo mine"), output("mine"), "{command}");
        assert!(output("--repo mine mine").ends_with("64\n"), "{command}");
    }
    home.run("rendezvip vip add 10.99.0.101 --repo mine; rendezvip node drain edge-a --repo mine");
    home.run("rendezvip move web edge-b --repo mine");
    let printed = home.run(&format!("rendezvip init --repo git@host:v.git {NODES} 2>&1 || true"));
    assert!(printed.contains("belongs to --url"), "{printed}");
}
