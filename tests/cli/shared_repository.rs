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
    insta::assert_snapshot!(refused(&with_files(&[("web.yaml", WEB)]), "rendezvip validate"), @r"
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
    assert_eq!(outputs(), alone.replacen('\n', ", 4 other files skipped\n", 1));
}

/// A clone in `vips`, whose newest commit has the pool `web` in `teams/web.yaml`.
fn committed_cluster() -> Home {
    let home = with_files(&[("vips/teams/web.yaml", WEB)]);
    home.run(&format!("rendezvip init vips {NODES} --vips 10.99.0.110 --pool db --url /srv/v.git"));
    home.run("git -C vips commit -qm first");
    home
}

/// The kinds of file for which public repositories of other programs were refused.
#[test]
fn other_teams_refuse_nothing() {
    let home = committed_cluster();
    let crd = "---\napiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\n\
               spec: {names: {kind: Cluster}}\n";
    for (path, content) in [
        ("apps/monitoring/patch.yaml", ""),
        ("playbooks/todo.yml", "---\n"),
        ("ceph/pools/rbd.yaml", "name: rbd\npg_num: 128\n"),
        ("operators/crds.yaml", &crd.repeat(50_000)),
    ] {
        write(&home, &format!("vips/{path}"), content);
    }
    let verdict = home.run("cd vips; rendezvip validate");
    assert!(
        verdict.starts_with("fine: ") && verdict.ends_with(", 4 other files skipped\n"),
        "{verdict}"
    );
    home.run("cd vips; git add .; git commit -qm others");
    assert_eq!(home.run("rendezvip validate vips --revision HEAD"), verdict);
    assert!(home.run("rendezvip plan vips --base HEAD~").contains("no VIP moves"));
    let list = home.run("rendezvip validate vips --list");
    assert!(list.contains("skipped ceph/pools/rbd.yaml\nread    cluster.yaml\n"), "{list}");
}

#[test]
fn every_overwritten_pool_file_is_refused() {
    let home = committed_cluster();
    home.run("cp -r vips before");
    let large = "error: try again\n".repeat(300_000);
    let in_list = format!("apiVersion: v1\nkind: List\nitems:\n- {}", WEB.replace('\n', "\n  "));
    for content in [
        &b"404: Not Found"[..],
        br#"{"detail": "Invalid token"}"#,
        b"Traceback (most recent call last):\n  File \"export.py\", line 3\nKeyError: 'vips'\n",
        b"<html><body>502 Bad Gateway</body></html>\n",
        b"",
        b"# Exported from NetBox. Do not edit.\n",
        b"\x1f\x8b\x08\0\xff",
        b"\0GITCRYPT\0\xff",
        large.as_bytes(),
        b"apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\n",
        b"apiVersion: rendezvip/v1\nkind: PoolStatus\n",
        b"addresses: [10.99.0.100]\n",
        in_list.as_bytes(),
    ] {
        let is_refused = |command: &str| {
            let printed = home.run(&format!("rendezvip {command} 2>&1 || echo exit $?"));
            let has_error = printed.contains("teams/web.yaml:1:1: error[RV0116]");
            assert!(has_error && printed.ends_with("exit 1\n"), "{command}: {printed}");
        };
        fs::write(home.path("vips/teams/web.yaml"), content).expect("it is written");
        is_refused("validate vips");
        is_refused("plan vips");
        home.run("cd vips; git commit -qam export; git commit -q --allow-empty -m later");
        is_refused("validate vips --revision HEAD");
        home.run("rm -rf copy; cp -r vips copy; rm -rf copy/.git");
        is_refused("plan copy --base before");
    }
    refused(&home, "rendezvip init --bundle vips");

    // The plan of the fix starts from the commit that the nodes run.
    let plan = home.run("cd vips; git rm -q teams/web.yaml; rendezvip plan --base HEAD 2>&1");
    assert!(plan.contains("which is what nodes run") && plan.contains("10.99.0.100"), "{plan}");
}

#[test]
fn pool_can_be_removed_on_purpose() {
    for removal in [
        "git rm -q teams/web.yaml",
        "sed -i 's/^/# /' teams/web.yaml",
        "git mv teams/web.yaml teams/app.yaml; echo 'a: b' >teams/app.yaml",
        "git rm -q teams/web.yaml; git commit -qm gone; mkdir teams; echo 'a: b' >teams/web.yaml",
    ] {
        let verdict = committed_cluster().run(&format!("cd vips; {removal}; rendezvip validate"));
        assert!(verdict.contains("1 pool, 1 VIP"), "{removal}: {verdict}");
    }
}

#[test]
fn overwritten_file_is_found_through_links_and_includes() {
    for (layout, target) in [
        ("mv teams .export; ln -s ../.export/web.yaml site/web.yaml", ".export/web.yaml"),
        ("printf '  include: [../teams]\\n' >>site/cluster.yaml", "teams/web.yaml"),
    ] {
        let home = committed_cluster();
        let dir = if target.starts_with('.') { "." } else { "site" };
        let before = home.run(&format!(
            "cd vips; mkdir site; mv cluster.yaml nodes pools site; {layout}
             git add .; git commit -qm moved; rendezvip validate {dir}
             echo '404: Not Found' >{target}; git commit -qam export"
        ));
        assert!(before.contains("2 pools"), "{before}");
        let printed = refused(&home, &format!("cd vips; rendezvip validate {dir}"));
        assert!(printed.contains("web.yaml:1:1: error[RV0116]"), "{printed}");
    }
}

/// Nodes would take the rest for an overwritten manifest.
#[test]
fn node_remove_leaves_no_foreign_rest() {
    let home = committed_cluster();
    home.run("printf -- '---\\napiVersion: v1\\nkind: ConfigMap\\n' >>vips/nodes/edge-c.yaml");
    let printed = refused(&home, "cd vips; rendezvip node remove edge-c");
    assert!(printed.contains("would keep only documents of other programs"), "{printed}");
}

#[test]
fn doubtful_new_files_are_named() {
    let home = committed_cluster();
    write(&home, "vips/dns.yaml", "addresses: [10.99.0.53]\n");
    write(&home, "vips/app/secrets.yaml", "\0GITCRYPT\0abc");
    let printed = home.run("rendezvip validate vips | sed 's/sha256:[0-9a-f]*/sha256:[digest]/'");
    insta::assert_snapshot!(printed, @r"
    app/secrets.yaml:1:1: warning[RV0117]: git-crypt encrypts this file, and no node has its key
      = help: move another program's file into a directory with a `.rendezvipignore`; a manifest needs a path that git-crypt does not cover

    dns.yaml:1:1: warning[RV0117]: no node reads this file: it has `addresses`, but no `apiVersion`
      = help: a manifest has `apiVersion: rendezvip/v1`, `kind`, `metadata` and `spec`; another program's file belongs in a directory with a `.rendezvipignore`

    fine: cluster vips, 3 nodes, 2 pools, 7 VIPs (sha256:[digest]), 2 other files skipped, with 2 warnings
    ");

    // With the key, the clone shows that the file belongs to another program.
    write(&home, "vips/app/secrets.yaml", "password: hunter2\n");
    write(&home, "vips/.gitattributes", "secrets.yaml filter=git-crypt\n");
    assert!(!home.run("rendezvip validate vips").contains("git-crypt"));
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
