//! `rendezvip init`, and the inventory that it sets up. `tests/rollout/first_pool.py` starts real hosts from its output.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use rendezvip_core::wire::key::KeyRing;
use serde_json::{Value, json};

use crate::home::{Home, text};
use crate::{needs, top};

const NODES: &str = "--nodes edge-a=10.99.0.10,edge-b=10.99.0.11,edge-c=10.99.0.12";
const KEYS: &str = ".config/rendezvip/vips";

impl Home {
    /// Runs `init`, which must fail and leave every file as it was. Returns stderr.
    fn refused(&self, arguments: &str, code: i32) -> String {
        let before = self.files();
        let output = self.shell(&format!("rendezvip init {arguments}")).output().expect("a shell runs");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {}", text(&output.stderr));
        assert_eq!(self.files(), before, "{arguments}");
        text(&output.stderr)
    }

    fn inventory(&self) -> Value {
        serde_json::from_str(&self.run("vips/ansible/inventory --list")).expect("JSON")
    }
}

#[test]
fn printed_commands_push_a_valid_cluster() {
    let home = Home::new();
    home.run("git init --quiet --bare server.git");
    let printed =
        home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100-10.99.0.102,fd99::1 --url $PWD/server.git"));
    let (_, next) = printed.split_once("Next:\n").expect("the next commands");
    home.run(next.strip_suffix("  ansible-playbook ansible/site.yml\n").expect("the playbook comes last"));
    home.run("git clone --quiet --branch main server.git clone");
    assert!(home.run("rendezvip validate clone").starts_with("fine: cluster vips, 3 nodes, 1 pool, 4 VIPs"));
    assert!(home.run("rendezvip plan clone").contains("fd99::1"));
    assert_eq!(home.run("clone/ansible/inventory --list"), home.run("vips/ansible/inventory --list"));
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
        home.run(&format!("rendezvip init --nodes edge-a=10.99.0.10,edge-b=10.99.0.11 --vips 10.99.0.100 {url}"));
        assert_eq!(home.read("vips/cluster.yaml").contains("tieBreaker: git"), has_git, "{url}");
        assert_eq!(home.read("vips/pools/web.yaml").contains("partition: available"), !has_git, "{url}");
        assert!(!home.run("rendezvip validate vips 2>&1").contains("warning"), "{url}");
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
    assert_eq!(home.read("vips/ansible/known_hosts"), format!("git.example {}", home.read("host.pub")));
    let public = home.run("find vips -name .git -prune -o -type f -exec cat {} +") + &printed;
    for key in ["gossip.key", "id_ed25519"].map(|name| format!("{KEYS}/{name}")) {
        assert_eq!(home.mode(&key), 0o600);
        assert!(home.read(&key).lines().all(|line| !public.contains(line)), "{key}");
    }
    assert!(public.contains("rendezvip_keys: \"~/.config/rendezvip/vips\""), "{public}");
}

#[test]
fn nothing_is_overwritten() {
    let arguments = format!("{NODES} --vips 10.99.0.100 --url https://github.com/ops/vips");
    let home = Home::new();
    home.run(&format!("rendezvip init {arguments}"));
    assert_eq!(home.mode(&format!("{KEYS}/token")), 0o600);
    let created = home.run("find . -name .git -prune -o -type f -print");
    assert!(created.lines().count() > 12, "{created}");
    for path in created.lines() {
        let home = Home::new();
        home.run(&format!("mkdir -p $(dirname {path}); echo mine >{path}"));
        assert!(home.refused(&arguments, 1).contains("RV0681"), "{path}");
    }
    let home = Home::new();
    home.run(&format!("mkdir vips; cp {} vips/other.yaml", top().join("examples/minimal-lab/cluster.yaml").display()));
    assert!(home.refused(&arguments, 1).contains("vips/other.yaml already exists"));
}

#[test]
fn existing_clone_keeps_its_files_and_remote() {
    let home = Home::new();
    home.run("git init --quiet vips; cd vips; echo mine >README.md; git remote add origin /srv/mine.git");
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
        (format!("{NODES} --vips 10.99.0.100 --package missing.deb"), 1, "missing.deb is not a file"),
        (format!("{NODES} --vips 10.99.0.100 --url https://bot:SEC/RET@git.example/v"), 1, "remove the password"),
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
    let printed = Home::new().refused(&format!("{NODES} --vips 10.99.0.100 --url ssh://git@{address}/vips.git"), 1);
    assert!(printed.contains("RV0682") && printed.contains("--known-hosts"), "{printed}");
}

#[test]
fn terminal_is_asked_until_answers_fit() {
    let home = Home::new();
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let mut keyboard = File::from(terminal.master);
    keyboard.write_all(b"\nno=10.99.0.10 12=10.99.0.11\nten\n10.99.0.100\n\n").expect("the answers are typed");
    let output = home.shell("rendezvip init --witness w=10.99.0.12").stdin(terminal.slave).output().expect("it runs");
    let asked = text(&output.stderr);
    assert!(output.status.success(), "{asked}");
    assert_eq!(["Nodes, ", "VIPs, ", "URL of"].map(|question| asked.matches(question).count()), [2, 2, 1], "{asked}");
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
    let expected = json!({"ansible_host": "fd99::d", "node_name": "d", "node_gossip_bind": "[::]:7000"});
    assert_eq!(inventory["_meta"]["hostvars"]["d"], expected);

    home.run("rendezvip init other --nodes a=10.0.0.1 --vips 10.0.0.9; mkdir sites; mv other vips sites");
    assert!(home.run("! rendezvip export ansible sites 2>&1").contains("several clusters declare the node a"));
}

#[test]
fn forge_gets_its_pipeline() {
    for (arguments, path, source) in [
        ("--url https://github.com/o/v", ".github/workflows/rendezvip.yaml", "github/workflow.yaml"),
        ("--url https://gitlab.example/o/v", ".gitlab/rendezvip.yml", "gitlab/templates/rendezvip/template.yml"),
        ("--url https://git.example/o/v --forge forgejo", ".gitea/workflows/comment.py", "comment.py"),
    ] {
        let home = Home::new();
        home.run(&format!("rendezvip init {NODES} --vips 10.99.0.100 {arguments}"));
        let expected = fs::read_to_string(top().join("pipelines").join(source)).expect("a pipeline");
        assert_eq!(home.read(&format!("vips/{path}")), expected);
        assert!(home.run("rendezvip validate vips").starts_with("fine: "));
    }
}
