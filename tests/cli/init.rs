//! `rendezvip init`, and the inventory that it sets up. `tests/rollout/first_pool.py` starts real
//! hosts from its output.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use rendezvip_wire::key::KeyRing;
use serde_json::{Value, json};

use crate::home::{Home, text};
use crate::{needs, top};

const NODES: &str = "--nodes edge-a=10.99.0.10,edge-b=10.99.0.11,edge-c=10.99.0.12";
const PAIR: &str = "--nodes edge-a=10.99.0.10,edge-b=10.99.0.11";
const KEYS: &str = ".config/rendezvip/vips";
/// Storing the real binary takes seconds. `runner_gets_only_the_committed_binary` does that.
const SMALL_BINARY: &str = "--runner-binary /bin/sh";

impl Home {
    /// Runs `init`, which must fail and leave every file as it was. Returns stderr.
    fn refused(&self, arguments: &str, code: i32) -> String {
        let before = self.files();
        let output =
            self.shell(&format!("rendezvip init {arguments}")).output().expect("a shell runs");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {}", text(&output.stderr));
        assert_eq!(self.files(), before, "{arguments}");
        text(&output.stderr)
    }

    fn update(&self, arguments: &str) -> String {
        self.run(&format!("rendezvip init --update {SMALL_BINARY} {arguments}"))
    }

    /// A home with a repository that the last release created for `github`, `gitea` or `gitlab`, or a
    /// `plain` one without a URL.
    fn with_released(kind: &str) -> Self {
        let home = Self::new();
        let archive = top().join("tests/vectors/released/7fca61b/init.tar.gz");
        home.run(&format!("tar -xzf {} --no-same-owner {kind}; mv {kind} vips", archive.display()));
        home.run("git init --quiet --bare server.git; cd vips; git init --quiet; git remote add origin ../server.git");
        home.run("cd vips; git add .; git commit --quiet -m 'Create the cluster'");
        home
    }

    fn inventory(&self) -> Value {
        serde_json::from_str(&self.run("vips/ansible/inventory --list")).expect("JSON")
    }
}

/// Each of these runs ends before it looks at systemd. `tests/rollout/two_hosts.py` has the rest.
#[test]
fn damaged_join_file_reveals_no_key() {
    let home = Home::new();
    let key = home.run("rendezvip keygen").trim().to_owned();
    let outside = json!({"edge-a": {"units": {"../a.service": ""}}});
    let outline = json!({"cluster": "vips", "nodes": {}, "pools": []});
    let git = json!({"outline": outline, "files": {"ssh_config": ""}, "hasPackage": false});
    for content in [
        json!(key),
        json!({"key": key, "manifests": "", "hosts": {}, "git": git}),
        json!({"key": key[1..], "manifests": "", "hosts": {}}),
        json!({"key": key, "manifests": "", "hosts": outside}),
    ] {
        fs::write(home.path("file"), content.to_string()).expect("it is written");
        let error = home.refused("--join file", 1);
        assert!(error.contains("file is damaged") && !error.contains(&key[20..]), "{error}");
    }
}

/// `--to-git` pushes only `manifests.yaml`.
#[test]
fn update_leads_a_pair_to_ansible() {
    let home = Home::new();
    home.run(&format!(
        "rendezvip init {NODES} --vips 10.99.0.100
         git init --quiet pair; rendezvip init --bundle vips >pair/manifests.yaml"
    ));
    let printed = home.update("pair");
    assert!(printed.contains("no playbook. `rendezvip init --to-ansible FILE`"), "{printed}");
}

#[test]
fn adopted_hosts_keep_their_listeners() {
    let home = Home::new();
    home.run(&format!(
        "rendezvip init vips {NODES} --vips 10.99.0.100
         rm -r .config vips/ansible*; git init --quiet vips"
    ));
    let host = |address: &str| {
        let config = format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nsource: {{git: {{url: /vips.git}}}}\n\
             http: {address}:9747\ngossip: {{bind: '{address}:7847'}}\n\
             checks: {{app: {{exec: [/bin/check, hunter2]}}}}\n"
        );
        json!({"config": config, "units": {}})
    };
    let outline = json!({"cluster": "vips", "nodes": {}, "pools": []});
    let file = json!({
        "key": home.run("rendezvip keygen").trim(),
        "manifests": "",
        "hosts": {"edge-a": host("10.99.0.10"), "edge-b": host("10.99.0.11")},
        "git": {"outline": outline, "files": {}, "hasPackage": false},
        "leftOut": ["/opt/token"],
    });
    fs::write(home.path("file"), file.to_string()).expect("it is written");
    let printed = home.run("rendezvip init vips --to-ansible file");
    assert!(printed.contains("differ in node_gossip_bind, node_http."), "{printed}");
    assert!(printed.contains("\n  /opt/token\n"), "{printed}");

    let common = home.read("vips/ansible/group_vars/all.yml");
    assert!(common.contains("node_checks") && !common.contains("node_http"), "{common}");
    let own = home.read("vips/ansible/host_vars/edge-b.yml");
    assert!(own.contains("/node.edge-b.yaml") && own.contains("node_http"), "{own}");
    let config = format!("{KEYS}/node.edge-b.yaml");
    assert!(home.read(&config).contains("http: 10.99.0.11:9747"));
    assert_eq!(home.mode(&config), 0o600);
    home.run("! grep -r hunter2 vips");
}

#[test]
fn printed_commands_push_a_valid_cluster() {
    let home = Home::new();
    home.run("git init --quiet --bare server.git");
    let printed = home.run(&format!(
        "rendezvip init {NODES} --vips 10.99.0.100-10.99.0.102,fd99::1 --url $PWD/server.git"
    ));
    let (_, next) = printed.split_once("Next:\n").expect("the next commands");
    home.run(
        next.strip_suffix("  ansible-playbook ansible/site.yml\n")
            .expect("the playbook comes last"),
    );
    home.run("git clone --quiet --branch main server.git clone");
    assert!(
        home.run("rendezvip validate clone")
            .starts_with("fine: cluster vips, 3 nodes, 1 pool, 4 VIPs")
    );
    assert!(home.run("rendezvip plan clone").contains("fd99::1"));
    assert_eq!(
        home.run("clone/ansible/inventory --list"),
        home.run("vips/ansible/inventory --list")
    );
    assert_eq!(home.run("git -C vips status --porcelain"), "");
}

#[test]
fn two_nodes_can_do_without_each_other() {
    for (url, has_git) in [
        ("--url https://10.98.0.1/vips.git", true),
        ("--url https://10.99.0.100/vips.git", false),
        ("--url https://edge-b.example/vips.git", false),
        ("--url /srv/vips.git", false),
        ("", false),
    ] {
        let home = Home::new();
        home.run(&format!(
            "rendezvip init --nodes edge-a=10.99.0.10,edge-b=10.99.0.11 --vips 10.99.0.100 {url}"
        ));
        assert_eq!(home.read("vips/cluster.yaml").contains("tieBreaker: git"), has_git, "{url}");
        assert_eq!(
            home.read("vips/pools/web.yaml").contains("partition: available"),
            !has_git,
            "{url}"
        );
        assert!(!home.run("rendezvip validate vips 2>&1").contains("warning"), "{url}");
    }
}

#[test]
fn service_decides_how_a_pair_continues() {
    let git = "--url https://10.98.0.1/vips.git";
    for (flags, fields, note) in [
        ("--may-run-twice", &["partition"][..], "both serve"),
        ("--active-active", &["partition"], "both serve"),
        ("--active-standby", &["partition"], "both serve"),
        ("--active-standby --witness w=10.99.0.12", &[], "more than half"),
        ("--single-instance", &["tieBreaker", "singleInstance"], "all VIPs stop"),
        ("--single-instance --witness w=10.99.0.12", &["singleInstance"], "about 3 s"),
        ("", &["tieBreaker"], "If the service may run twice"),
    ] {
        let home = Home::new();
        let printed = home.run(&format!("rendezvip init {PAIR} --vips 10.99.0.100 {git} {flags}"));
        assert!(printed.contains(note), "{flags}: {printed}");
        let manifests = home.read("vips/cluster.yaml") + &home.read("vips/pools/web.yaml");
        for field in ["partition", "tieBreaker", "singleInstance"] {
            assert_eq!(manifests.contains(field), fields.contains(&field), "{flags}: {manifests}");
        }
        assert!(!home.run("rendezvip validate vips").contains("warning"), "{flags}");
    }
}

#[test]
fn single_instance_needs_a_third_machine() {
    let printed = Home::new().refused(&format!("{PAIR} --vips 10.99.0.100 --single-instance"), 1);
    assert!(printed.contains("RV0680") && printed.contains("--witness"), "{printed}");
}

/// The pool of a new repository, without its addresses.
fn pool_settings(home: &Home) -> Value {
    let mut pool: Value = serde_yaml::from_str(&home.read("vips/pools/web.yaml")).expect("YAML");
    pool["spec"].as_object_mut().expect("a mapping").remove("addresses");
    pool["spec"].take()
}

#[test]
fn flag_or_answer_chooses_the_service() {
    for (flag, answer, settings, note) in [
        ("--active-active", "1", json!({"activeActive": true}), "stay on the former owner"),
        ("--active-standby", "2", json!({}), "about 3 s"),
        ("--single-instance", "Single-Instance", json!({"singleInstance": true}), "about 3 s"),
        ("", "", json!({}), "The pool is active-standby"),
    ] {
        let home = Home::new();
        let printed = home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100 {flag} 2>&1"));
        assert!(printed.contains(note) && !printed.contains("warning["), "{printed}");
        assert_eq!(pool_settings(&home), settings, "{flag}");

        let home = Home::new();
        let terminal = nix::pty::openpty(None, None).expect("a terminal");
        let mut keyboard = File::from(terminal.master);
        writeln!(keyboard, "10.99.0.100\n\nyes\n{answer}").expect("the answers are typed");
        let mut shell = home.shell(&format!("rendezvip init {NODES}"));
        let output = shell.stdin(terminal.slave).output().expect("it runs");
        assert_eq!(text(&output.stderr).matches("Kind of service").count(), 2, "{output:?}");
        assert_eq!(pool_settings(&home), settings, "{answer}");
    }
}

#[test]
fn keys_are_private_and_outside_the_repository() {
    let Some(_) = needs::program("openssh-client", "ssh-keygen") else { return };
    let home = Home::new();
    home.run("ssh-keygen -q -t ed25519 -N '' -f host; for name in git other; do echo $name.example $(cat host.pub); done >hosts");
    let printed = home
        .run(&format!("rendezvip init {NODES} --vips 10.99.0.100 --url git@git.example:vips.git --known-hosts hosts"));
    assert_eq!(home.mode(KEYS), 0o700);
    assert!(KeyRing::parse(&home.read(&format!("{KEYS}/gossip.key"))).is_ok());
    assert!(printed.contains(home.read(&format!("{KEYS}/id_ed25519.pub")).trim()), "{printed}");
    assert!(printed.contains("SHA256:"), "{printed}");
    assert_eq!(
        home.read("vips/ansible/known_hosts"),
        format!("git.example {}", home.read("host.pub"))
    );
    let public = home.run("find vips -name .git -prune -o -type f -exec cat {} +") + &printed;
    for key in ["gossip.key", "id_ed25519"].map(|name| format!("{KEYS}/{name}")) {
        assert_eq!(home.mode(&key), 0o600);
        assert!(home.read(&key).lines().all(|line| !public.contains(line)), "{key}");
    }
    assert!(public.contains("rendezvip_keys: \"~/.config/rendezvip/vips\""), "{public}");
}

#[test]
fn nothing_is_overwritten() {
    let arguments =
        format!("{NODES} --vips 10.99.0.100 --url https://github.com/ops/vips {SMALL_BINARY}");
    let home = Home::new();
    home.run(&format!("rendezvip init {arguments}"));
    assert_eq!(home.mode(&format!("{KEYS}/token")), 0o600);
    // An existing README stays, and the files of the role are too many.
    let created = home
        .run(r"find . \( -name .git -o -name roles -o -name README.md \) -prune -o -type f -print");
    assert!(created.lines().count() > 12, "{created}");
    for path in created.lines() {
        let home = Home::new();
        home.run(&format!("mkdir -p $(dirname {path}); echo mine >{path}"));
        assert!(home.refused(&arguments, 1).contains("RV0681"), "{path}");
    }
    let home = Home::new();
    home.run(&format!(
        "mkdir vips; cp {} vips/other.yaml",
        top().join("examples/minimal-lab/cluster.yaml").display()
    ));
    assert!(home.refused(&arguments, 1).contains("vips/other.yaml already exists"));
}

#[test]
fn existing_clone_keeps_its_files_and_remote() {
    let home = Home::new();
    home.run(
        "git init --quiet vips; cd vips; echo mine >README.md; git remote add origin /srv/mine.git",
    );
    home.run(&format!("cd vips; rendezvip init . {NODES} --vips 10.99.0.100 --url /srv/vips.git"));
    assert_eq!(home.read("vips/README.md"), "mine\n");
    assert_eq!(home.run("git -C vips remote get-url origin"), "/srv/mine.git\n");
    assert!(home.run("git -C vips status --porcelain").contains("A  cluster.yaml\n"));
}

#[test]
fn bad_input_creates_nothing() {
    let home = Home::new();
    fs::create_dir(home.path("vips")).expect("a directory");
    symlink("vips", home.path("link")).expect("a link");
    for (arguments, code, message) in [
        ("--vips 10.99.0.100".to_owned(), 64, "--nodes is required"),
        (NODES.to_owned(), 64, "--vips is required"),
        (format!("{NODES} --vips 10.99.0.300"), 64, "10.99.0.300"),
        ("--nodes 10.99.0.10 --vips 10.99.0.100".to_owned(), 64, "edge-a=10.99.0.10"),
        ("--nodes localhost --vips 10.99.0.100".to_owned(), 1, "NAME=ADDRESS"),
        ("--nodes a=10.99.0.1,a=10.99.0.2 --vips 10.99.0.100".to_owned(), 1, "RV0204"),
        (format!("{NODES} --vips 10.99.0.10"), 1, "RV0215"),
        (format!("{NODES} --vips 10.99.0.100 --keys vips/keys"), 1, "inside the repository"),
        (format!("{NODES} --vips 10.99.0.100 --keys new/../link/keys"), 1, "inside the repository"),
        (
            format!("{NODES} --vips 10.99.0.100 --package missing.deb"),
            1,
            "missing.deb is not a file",
        ),
        (
            format!("{NODES} --vips 10.99.0.100 --url https://bot:SEC/RET@git.example/v"),
            1,
            "remove the password",
        ),
        (
            format!(
                "{NODES} --vips 10.99.0.100 --url 'https://git.example/v?private_token=SECRET'"
            ),
            1,
            "or token",
        ),
        (format!("{NODES} --vips 10.99.0.100 --url 'https://git.example/v#SECRET'"), 1, "or token"),
        (format!("{NODES} --vips 10.99.0.100 --url https://SECRET@git.example/v"), 1, "or token"),
        (
            format!("{NODES} --vips 10.99.0.100 --forge gitea --runner-binary /dev/null"),
            1,
            "not a binary",
        ),
        ("--active-standby --may-run-twice".to_owned(), 64, "cannot be used with"),
        ("--update --active-standby".to_owned(), 64, "cannot be used with"),
        ("--update".to_owned(), 1, "has no manifests"),
        (format!("--update {NODES}"), 64, "cannot be used with"),
    ] {
        let printed = home.refused(&arguments, code);
        assert!(printed.contains(message) && !printed.contains("SEC"), "{arguments}: {printed}");
    }
}

#[test]
fn server_without_host_keys_is_an_error() {
    let Some(_) = needs::program("openssh-client", "ssh-keyscan") else { return };
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("an address");
    std::thread::spawn(move || server.incoming().for_each(drop));
    let printed = Home::new()
        .refused(&format!("{NODES} --vips 10.99.0.100 --url ssh://git@{address}/vips.git"), 1);
    assert!(printed.contains("RV0682") && printed.contains("--known-hosts"), "{printed}");
}

#[test]
fn terminal_is_asked_until_answers_fit() {
    let home = Home::new();
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let mut keyboard = File::from(terminal.master);
    keyboard
        .write_all(b"\nno=10.99.0.10 12=10.99.0.11\nten\n10.99.0.100\n\n\n")
        .expect("the answers are typed");
    let output = home
        .shell("rendezvip init --witness w=10.99.0.12")
        .stdin(terminal.slave)
        .output()
        .expect("it runs");
    let asked = text(&output.stderr);
    assert!(output.status.success(), "{asked}");
    assert_eq!(
        ["Nodes, ", "VIPs, ", "URL of"].map(|question| asked.matches(question).count()),
        [2, 2, 1],
        "{asked}"
    );
    assert!(home.run("rendezvip validate vips").starts_with("fine: cluster vips, 3 nodes"));
    assert!(home.read("vips/nodes/w.yaml").contains("weight: 0"));
    assert!(home.read("vips/ansible/group_vars/all.yml").contains("directory: /"));
}

#[test]
fn inventory_follows_the_manifests() {
    let home = Home::new();
    home.run("rendezvip init --nodes a=fd99::a,b.example=fd99::b,c=fd99::c --vips fd99::100");
    assert_eq!(home.inventory()["rendezvip_vips"]["hosts"], json!(["a", "b.example", "c"]));
    home.run(r"cd vips/nodes; sed 's/{name: .*/{name: d}/; s/::c\]/::d]:7000/' c.yaml >d.yaml; rm c.yaml");
    let inventory = home.inventory();
    assert_eq!(inventory["rendezvip_vips"]["hosts"], json!(["a", "b.example", "d"]));
    let expected =
        json!({"ansible_host": "fd99::d", "node_name": "d", "node_gossip_bind": "[::]:7000"});
    assert_eq!(inventory["_meta"]["hostvars"]["d"], expected);

    home.run(
        "rendezvip init other --nodes a=10.0.0.1 --vips 10.0.0.9; mkdir sites; mv other vips sites",
    );
    assert!(
        home.run("! rendezvip export ansible sites 2>&1")
            .contains("several clusters declare the node a")
    );
}

#[test]
fn forge_gets_its_pipeline() {
    for (arguments, path, source) in [
        (
            "--url https://github.com/o/v",
            ".github/workflows/rendezvip.yaml",
            "github/workflow.yaml",
        ),
        (
            "--url https://gitlab.example/o/v",
            ".gitlab/rendezvip.yml",
            "gitlab/templates/rendezvip/template.yml",
        ),
        (
            "--url https://git.example/o/v --forge forgejo",
            ".gitea/workflows/rendezvip.yaml",
            "gitea/workflow.yaml",
        ),
    ] {
        let home = Home::new();
        home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100 {arguments} {SMALL_BINARY}"));
        let expected =
            fs::read_to_string(top().join("pipelines").join(source)).expect("a pipeline");
        assert_eq!(home.read(&format!("vips/{path}")), expected);
        assert!(home.run("rendezvip validate vips").starts_with("fine: "));
        assert!(home.read("vips/README.md").contains("/rendezvip/status/status"));
        assert!(home.update("vips").starts_with("The repository already has"));
    }
}

#[test]
fn repository_has_collection_and_schemas() {
    let home = Home::new();
    home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100"));
    let collection = "vips/.rendezvip/collections/ansible_collections/rendezvip/rendezvip";
    home.run(&format!(
        "diff -r -x '*.md' -x tests -x '.*' {collection} {}",
        top().join("ansible").display()
    ));
    for (directory, name) in [("vips", "cluster"), ("vips/nodes", "edge-a"), ("vips/pools", "web")]
    {
        home.run(&format!("cd {directory}; test -f \"$(sed -n 's/.*schema=//p' {name}.yaml)\""));
    }
}

#[test]
fn terminal_is_asked_for_unknown_forge() {
    let home = Home::new();
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let mut keyboard = File::from(terminal.master);
    keyboard
        .write_all(b"10.99.0.100\nhttps://git.example/vips\n\nForgejo\n\n")
        .expect("the answers are typed");
    let mut shell = home.shell(&format!("rendezvip init {NODES} {SMALL_BINARY}"));
    let asked = text(&shell.stdin(terminal.slave).output().expect("it runs").stderr);
    assert_eq!(asked.matches("Forge, ").count(), 2, "{asked}");
    assert!(home.path("vips/.gitea/workflows/rendezvip.yaml").exists());
}

#[test]
fn forge_is_added_later() {
    let home = Home::new();
    let printed = home.run(&format!(
        "rendezvip init {NODES} --vips 10.99.0.100 --url https://git.example/o/v.git"
    ));
    assert!(
        printed.contains("no pipeline") && printed.contains("init --update --forge"),
        "{printed}"
    );
    home.run("echo 'lint: {script: [make]}' >vips/.gitlab-ci.yml");
    let printed = home.update("vips --forge gitlab");
    assert!(
        printed.contains("GITLAB_STATUS_TOKEN")
            && printed.contains("- local: .gitlab/rendezvip.yml"),
        "{printed}"
    );
    assert_eq!(home.read("vips/.gitlab-ci.yml"), "lint: {script: [make]}\n");
    assert!(
        home.read("vips/README.md")
            .contains("(https://git.example/o/v/-/blob/rendezvip/status/status/SUMMARY.md)")
    );
    assert!(home.path("vips/.rendezvip/job.py").exists());
}

#[test]
fn update_replaces_only_its_own_files() {
    let home = Home::new();
    let forge = format!("--url /srv/vips.git --forge github {SMALL_BINARY}");
    home.run(&format!(
        "touch old.deb new.deb; rendezvip init {NODES} --vips 10.99.0.100 --package old.deb {forge}"
    ));
    home.run("cd vips; echo '# mine' | tee -a README.md ansible.cfg ansible/site.yml ansible/*/all.yml .github/*/*");
    let before = home.files();
    home.run("cd vips/.rendezvip; echo old | tee job.py binary.sha256 schemas/retired.json; rm comment.py");
    home.update("vips");
    assert!(home.files() == before);

    let variables = home.read("vips/ansible/group_vars/all.yml");
    home.update("vips --package new.deb");
    assert_eq!(
        home.read("vips/ansible/group_vars/all.yml"),
        variables.replace("old.deb", "new.deb")
    );

    home.run(
        "mkdir other; touch other/mine; rm -r vips/.rendezvip; ln -s ../other vips/.rendezvip",
    );
    assert!(
        home.refused(&format!("--update vips {SMALL_BINARY}"), 1).contains("is a symbolic link")
    );
}

#[test]
fn only_staged_rollouts_get_a_schedule() {
    let home = Home::new();
    home.run(&format!(
        "cp -r {} vips; git init --quiet vips",
        top().join("examples/two-sites").display()
    ));
    for (spec, has_schedule) in [("", false), ("rollout: {after: [berlin]}", true)] {
        let cluster = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: paris}}\nspec: {{{spec}}}\n"
        );
        fs::write(home.path("vips/paris/cluster.yaml"), cluster).expect("a file");
        home.update("vips --forge github");
        let workflow: Value =
            serde_yaml::from_str(&home.read("vips/.github/workflows/rendezvip.yaml"))
                .expect("YAML");
        assert_eq!(workflow["on"]["schedule"].is_array(), has_schedule, "{spec}");
    }
}

/// After the update, the repository equals a new one, except for the user's settings.
#[test]
fn released_repository_is_updated() {
    for kind in ["github", "gitea", "gitlab", "plain"] {
        let home = Home::with_released(kind);
        let inventory = home.inventory();
        let printed = home.update("vips");
        home.run(printed.split_once("Next:\n").expect("the next commands").1);
        assert_eq!(home.run("git -C vips status --porcelain"), "");
        assert_eq!(
            home.run("git -C server.git for-each-ref refs/rendezvip").is_empty(),
            kind == "plain"
        );
        assert_eq!(home.inventory(), inventory);
        assert_eq!(pin(&home), env!("CARGO_PKG_VERSION"));
        assert!(home.update("vips").starts_with("The repository already has"));

        let url = if kind == "plain" {
            String::new()
        } else {
            format!("--url https://{kind}.example/o/v")
        };
        home.run(&format!(
            "rendezvip init new --cluster vips {NODES} --vips 10.99.0.100 {url} {SMALL_BINARY}"
        ));
        home.run("diff -r -x .git -x .gitlab-ci.yml -I '^# .*collection' -I runs-on -I '^node_.*_src' -I ^node_version -I statusLayout -I placement vips new");
    }
}

#[test]
fn update_keeps_an_edited_workflow() {
    let home = Home::with_released("github");
    let path = "vips/.github/workflows/rendezvip.yaml";
    home.run(&format!("sed -i 's/SETTLE: 30s/SETTLE: 2m/' {path}"));
    let edited = home.read(path);
    home.update("vips");
    assert!(edited.contains("SETTLE: 2m") && home.read(path) == edited);

    home.run(&format!("echo 'jobs: {{}}' >{path}"));
    let refusal = home.refused(&format!("--update vips {SMALL_BINARY}"), 1);
    assert!(refusal.contains("does not call .rendezvip/job.py"), "{refusal}");
}

/// Runs the command with which the playbook joins the manifests.
#[test]
fn nodes_get_no_ignored_files() {
    let home = Home::new();
    home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100"));
    home.run("cd vips; mkdir drafts; touch drafts/.rendezvipignore; echo 'password: SECRET' >drafts/vault.yml");
    home.run("cd vips; sed 's/web/draft/; s/0.100/0.101/' pools/web.yaml >drafts/pool.yaml");
    home.run(r"printf -- '---\napiVersion: v1\nkind: Secret\ndata: {password: SECRET}' >>vips/pools/web.yaml");
    let playbook: Value = serde_yaml::from_str(&home.read("vips/ansible/site.yml")).expect("YAML");
    let command = playbook[0]["tasks"][1]["vars"]["join_manifests"].as_str().expect("a command");
    let command = command.replace("{{ playbook_dir | dirname | quote }}", "vips");
    let bundle = home.run(&format!("mkdir node; ({command}) >node/manifests.yaml; cat node/*"));
    assert!(!bundle.contains("SECRET") && !bundle.contains("draft"), "{bundle}");
    assert!(
        home.run("rendezvip validate node")
            .starts_with("fine: cluster vips, 3 nodes, 1 pool, 1 VIP")
    );
    home.run("sed -i s/0.100/0.300/ vips/pools/web.yaml");
    assert!(home.refused("--bundle vips", 1).contains("rendezvip validate"));
}

#[test]
fn gitea_keeps_running_other_workflows() {
    let init = format!("rendezvip init {NODES} --vips 10.99.0.100 --url /srv/vips.git");
    for (existing, expected) in [
        (".github", ".github/workflows/rendezvip-gitea.yaml"),
        (".github .gitea", ".gitea/workflows/rendezvip.yaml"),
        (".github .forgejo", ".forgejo/workflows/rendezvip.yaml"),
    ] {
        for command in [init.clone(), format!("{init}; rendezvip init --update vips")] {
            let home = Home::new();
            for directory in existing.split(' ') {
                let directory = format!("vips/{directory}/workflows");
                home.run(&format!("mkdir -p {directory}; touch {directory}/lint.yaml"));
            }
            home.run(&format!("{command} --forge gitea {SMALL_BINARY}"));
            assert_eq!(home.run("cd vips; ls .[fg]*/workflows/rendezvip*").trim(), expected);
            let printed = home.update("vips");
            assert!(printed.contains("already has") && !printed.contains("git mv"), "{printed}");
        }
    }
}

#[test]
fn update_reports_ignored_workflows() {
    let home = Home::new();
    home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100 --forge gitea {SMALL_BINARY}"));
    home.run("mkdir -p vips/.github/workflows; touch vips/.github/workflows/lint.yaml");
    let printed = home.update("vips");
    let remedy = printed.lines().find(|line| line.contains("git mv")).expect("a remedy");
    home.run(&format!("cd vips; {remedy}"));
    assert!(!home.update("vips").contains("git mv"));
    assert!(!home.path("vips/.gitea/workflows/rendezvip.yaml").exists());
}

#[test]
fn clone_gets_no_nested_repository() {
    let flags = format!("{NODES} --vips 10.99.0.100 --url https://git.example/ops/infra.git");
    for origin in ["https://bot:SECRET@git.example/ops/infra/", "git@git.example:ops/infra.git"] {
        let home = Home::new();
        home.run(&format!("git init --quiet infra; git -C infra remote add origin {origin}"));
        let printed = home.refused(&format!("infra/network/vips {flags}"), 1);
        assert!(printed.contains("RV0680") && !printed.contains("SECRET"), "{printed}");
        let (_, remedy) = printed.split_once("flags: ").expect("a remedy");
        home.run(&format!("{} {flags}", remedy.lines().next().expect("a command")));
        assert!(home.run("git -C infra status --porcelain").contains("A  cluster.yaml\n"));
    }
    // Many people keep their home directory in git.
    let home = Home::new();
    home.run("git init --quiet; git remote add origin https://git.example/ops/dotfiles.git");
    home.run(&format!("rendezvip init {flags}; test -d vips/.git"));
}

#[test]
fn lists_may_have_spaces() {
    let home = Home::new();
    home.run("rendezvip init --nodes 'a=10.0.0.1, b=10.0.0.2' --vips '10.0.0.8 , 10.0.0.9'");
    assert!(home.run("rendezvip validate vips").contains("2 nodes, 1 pool, 2 VIPs"));
}

fn pin(home: &Home) -> Value {
    let text = home.read("vips/ansible/group_vars/all.yml");
    serde_yaml::from_str::<Value>(&text).expect("YAML")["node_version"].take()
}

#[test]
fn pin_follows_the_binary() {
    let home = Home::new();
    home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100"));
    let own = env!("CARGO_PKG_VERSION");
    assert_eq!(pin(&home), own);
    for (written, expected) in [("0.0.1", own), ("\"{{ wanted }}\"", "{{ wanted }}")] {
        let edit = format!("s/^node_version: .*/node_version: {written} # mine/");
        home.run(&format!("sed -i '{edit}' vips/ansible/group_vars/all.yml"));
        home.update("vips");
        assert_eq!(pin(&home), expected);
        assert!(home.read("vips/ansible/group_vars/all.yml").contains(" # mine\n"));
    }
}

#[test]
fn pin_follows_the_package() {
    let Some(_) = needs::program("dpkg", "dpkg-deb") else { return };
    let home = Home::new();
    home.run("mkdir -p -m 755 tree/DEBIAN");
    for version in ["0.0.1", "0.0.2"] {
        let control = format!("Package: rendezvip\nVersion: {version}-1\nArchitecture: all\n");
        fs::write(home.path("tree/DEBIAN/control"), control).expect("a file");
        home.run(&format!("dpkg-deb --build tree {version}.deb"));
    }
    let printed =
        home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100 --package 0.0.1.deb"));
    assert!(!printed.contains("glibc"), "{printed}");
    assert!(home.update("vips").contains("stay pinned to 0.0.1"));
    assert_eq!(pin(&home), "0.0.1");
    home.update("vips --package 0.0.2.deb");
    assert_eq!(pin(&home), "0.0.2");
    assert!(home.read("vips/ansible/group_vars/all.yml").contains("0.0.2.deb"));
}

#[test]
#[cfg(all(target_env = "gnu", not(target_feature = "crt-static")))]
fn dynamic_binary_gets_a_warning() {
    let Some(_) = needs::program("binutils", "readelf") else { return };
    let home = Home::new();
    let flags = format!("{NODES} --vips 10.99.0.100 --forge github {SMALL_BINARY}");
    let printed = home.run(&format!("rendezvip init {flags}"));
    for (whose, path) in [("nodes'", "$(command -v rendezvip)"), ("pipeline's", "/bin/sh")] {
        let newest = "grep -o 'GLIBC_2.[0-9]*' | sort -V | tail -n 1 | cut -d_ -f2";
        let version = home.run(&format!("readelf --version-info \"{path}\" | {newest}"));
        let warning = format!("The {whose} binary needs glibc {} or newer", version.trim());
        assert!(printed.contains(&warning), "{warning}: {printed}");
    }

    let source = r#"char text[] = "GLIBC_2.99"; void _start(void) {}"#;
    home.run(&format!("echo '{source}' | cc -x c -static -nostdlib -o static -"));
    home.run("head -c 100 /bin/sh >truncated");
    for binary in ["static", "truncated"] {
        let printed = home.run(&format!("rendezvip init --update vips --runner-binary {binary}"));
        assert!(!printed.contains("glibc"), "{printed}");
    }
}

#[test]
fn pool_starts_with_its_check() {
    let init = "rendezvip init vips --nodes a=10.99.0.10 --vips 10.99.0.100 --check";
    for (target, expected) in [
        ("localhost:443", "- tcp: "),
        ("tcp://node:443", "- tcp: "),
        ("http://localhost/up?a=b", "- http: "),
        ("443", "write IP:port or localhost:port"),
        ("10.99.0.7:443", "connects to another host"),
    ] {
        let script = format!("{init} '{target}' 2>&1 && cat vips/pools/* || test ! -e vips");
        let printed = Home::new().run(&script);
        assert!(printed.contains(expected), "{printed}");
        assert_eq!(printed.contains("Created"), expected.starts_with('-'), "{printed}");
    }
}

/// With `--known-hosts` and three nodes, `init` contacts no server.
#[test]
fn certified_azure_host_gets_an_rsa_key() {
    if needs::program("openssh-client", "ssh-keygen").is_none() {
        return;
    }
    let home = Home::new();
    let printed = home.run(&format!(
        "ssh-keygen -qt ed25519 -N '' -f ca; echo \"@cert-authority *.azure.com $(cat ca.pub)\" >hosts
         rendezvip init vips {NODES} --vips 10.99.0.100 --known-hosts hosts \
         --url git@ssh.dev.azure.com:v3/org/ops/vips"
    ));
    assert!(printed.contains("@cert-authority") && printed.contains("ssh-rsa "), "{printed}");
    assert!(home.read("vips/ansible/known_hosts").starts_with("@cert-authority *.azure.com "));
}

#[test]
fn update_lists_the_pools_that_change_their_meaning() {
    let home = Home::new();
    home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100"));
    let printed = home.update("vips");
    let row = "  web   handover: {linger: 10h}  together: true and handover: {linger: 0s}\n";
    assert!(printed.contains(row), "{printed}");

    home.run("echo '  handover: {linger: 10h}' >>vips/pools/web.yaml");
    let printed = home.update("vips");
    assert!(!printed.contains("0.7.0"), "{printed}");
}
