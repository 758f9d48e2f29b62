//! `rendezvip status`, `why`, `diff`, `wait` and the control commands, with a simulated node and
//! with a clone.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{rendezvip, run, top};

const STATUS: &str = include_str!("canned/status.json");
const WHY: &str = include_str!("canned/why.json");
const HISTORY: &str = include_str!("canned/history.json");

/// An HTTP server with fixed answers in place of a node, and the node configuration.
struct Canned {
    folder: TempDir,
}

impl Canned {
    fn new(answer: impl Fn(&str) -> Option<String> + Send + 'static) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut request = [0; 4096];
                let count = stream.read(&mut request).unwrap_or(0);
                let request = String::from_utf8_lossy(&request[..count]).into_owned();
                let path = request.split(' ').nth(1).unwrap_or_default();
                let reply = match answer(path) {
                    Some(body) => format!("HTTP/1.1 200 OK\r\n\r\n{body}"),
                    None => {
                        "HTTP/1.1 404 Not Found\r\n\r\nerror[RV0609]: no pool declares 10.99.0.99\n"
                            .to_owned()
                    }
                };
                let _ = stream.write_all(reply.as_bytes());
            }
        });
        let state = folder.path().display();
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nsource: {{directory: /srv/pools}}\nhttp: {address}\nstateDir: {state}\n"
        );
        std::fs::write(folder.path().join("node.yaml"), text).unwrap();
        Self { folder }
    }

    fn config(&self) -> PathBuf {
        self.folder.path().join("node.yaml")
    }

    fn run(&self, arguments: &[&str]) -> String {
        let config = self.config();
        let mut all = arguments.to_vec();
        all.extend(["--config", config.to_str().unwrap()]);
        run(&all).replace(self.folder.path().to_str().unwrap(), "/var/lib/rendezvip")
    }
}

fn node() -> Canned {
    Canned::new(|path| match path {
        "/status" => Some(STATUS.to_owned()),
        "/why?vip=10.99.0.101" => Some(WHY.to_owned()),
        "/runs?revision=0101" => Some("true".to_owned()),
        path if path.starts_with("/runs") => Some("null".to_owned()),
        _ => None,
    })
}

/// The same status without any problem.
fn healthy() -> String {
    let mut status: serde_json::Value = serde_json::from_str(STATUS).unwrap();
    status["attemptedRevision"] = status["revision"].clone();
    for condition in status["conditions"].as_array_mut().unwrap() {
        condition["status"] = if condition["type"] == "Ready" { "True" } else { "False" }.into();
    }
    for vip in status["vips"].as_array_mut().unwrap() {
        vip["actual"] = "edge-a".into();
        vip["desired"] = "edge-a".into();
        vip["state"] = "held".into();
        vip["note"] = serde_json::Value::Null;
    }
    status.to_string()
}

#[test]
fn status_shows_problems() {
    insta::assert_snapshot!(node().run(&["status"]));
}

#[test]
fn status_says_why_a_peer_is_missing() {
    for (silence, cause, remedy) in [
        ("absent", "has been down for 12s", "check that edge-c is on"),
        ("refused", "sends heartbeats that edge-b rejects", "compare the gossip key"),
        ("deaf", "sends heartbeats but does not answer", "check that the firewall of edge-c"),
    ] {
        let node = Canned::new(move |path| {
            Some(if path == "/pace" {
                format!(r#"{{"late":0,"latestUs":0,"peers":[],"silent":{{"edge-c":"{silence}"}}}}"#)
            } else {
                healthy().replace(r#""established":true"#, r#""established":false"#)
            })
        });
        let shown = node.run(&["status"]);
        assert!(shown.contains(&format!("\nedge-c {cause}")), "{shown}");
        assert!(shown.contains(&format!("\nNext: {remedy}")), "{shown}");
    }
}

#[test]
fn views_need_verbose() {
    assert!(!node().run(&["status"]).contains("view 41"));
    assert!(node().run(&["status", "--verbose"]).contains("view 41 with 2 nodes, established"));
}

/// A node without a quorum has no placement, but still knows which nodes are eligible.
#[test]
fn why_agrees_with_its_ranking() {
    let node = Canned::new(|_| Some(WHY.replace(r#""desired":"edge-a""#, r#""desired":null"#)));
    let shown = node.run(&["why", "10.99.0.101"]);
    assert!(
        shown.contains("check its quorum") && !shown.contains("No node is eligible"),
        "{shown}"
    );
}

#[test]
fn earlier_json_only_gains_an_assessment() {
    let shown = node().run(&["status", "--format", "json"]);
    let fields = STATUS.trim_end().strip_suffix('}').unwrap();
    assert!(shown.contains(&format!(r#"{fields},"assessment":{{"grade":"critical","#)), "{shown}");
}

#[test]
fn watch_prints_changes_and_survives_a_restart() {
    let asked = std::sync::atomic::AtomicUsize::new(0);
    let node = Canned::new(move |path| {
        match asked.fetch_add((path == "/status").into(), std::sync::atomic::Ordering::SeqCst) {
            // The same status twice, then an error as during a restart, then a change.
            0 | 1 => Some(STATUS.to_owned()),
            2 => None,
            _ => Some(healthy()),
        }
    });
    let mut command = rendezvip();
    command.args(["status", "--watch", "--format", "json", "--config"]).arg(node.config());
    let mut watch = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map_while(Result::ok);
    for status in [STATUS.trim_end(), &healthy()] {
        let line = lines.next().unwrap();
        assert_eq!(line.split(r#","assessment":"#).next(), status.strip_suffix('}'));
    }
    watch.kill().unwrap();
    let mut errors = String::new();
    watch.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    watch.wait().unwrap();
    assert_eq!(errors.matches("error[").count(), 1, "{errors}");
    assert_eq!(lines.next(), None, "an unchanged status is not printed again");

    // Without a first answer the command fails,
    let gone = Canned::new(|_| None);
    assert!(gone.run(&["status", "--watch"]).starts_with("exit: 1"));
    // and a closed pipe ends it.
    let requests = std::sync::atomic::AtomicUsize::new(0);
    let node = Canned::new(move |_| {
        let odd = requests.fetch_add(1, std::sync::atomic::Ordering::SeqCst) % 2 == 1;
        Some(if odd { healthy() } else { STATUS.to_owned() })
    });
    let mut command = rendezvip();
    command.args(["status", "--watch", "--config"]).arg(node.config()).stdout(Stdio::piped());
    let mut watch = command.spawn().unwrap();
    drop(watch.stdout.take());
    assert_eq!(watch.wait().unwrap().code(), Some(0));
}

#[test]
fn why_lists_nodes_and_moves() {
    insta::assert_snapshot!(node().run(&["why", "10.99.0.101"]));
    let json = node().run(&["why", "10.99.0.101", "--format", "json"]);
    assert!(json.contains(WHY.trim_end()), "{json}");
}

/// Another program computed who serves this client, and the shares.
#[test]
fn why_names_the_node_of_a_client() {
    let (folder, _) = clone();
    let dir = folder.path();
    git(dir, &["checkout", "-q", "rendezvip/status"]);
    let pool = std::fs::read_to_string(dir.join("vips/web.yaml")).unwrap();
    std::fs::write(dir.join("vips/web.yaml"), pool.replace("spec: {", "spec: {spread: flows, "))
        .unwrap();
    git(dir, &["commit", "-qam", "spread [skip ci]\n\nRendezvip-Scribe: edge-b\n"]);
    let why = |client: &str| {
        run(&["why", "10.99.0.100", "--client", client, "--repo", dir.to_str().unwrap()])
    };
    // Of the two nodes one is dead.
    let served = why("198.51.100.7:40312");
    assert!(served.contains("\n198.51.100.7:40312 is served by edge-b\n"), "{served}");
    assert!(why("198.51.100.7").contains("198.51.100.7 is served by edge-b, except for TCP"));
    let wrong = why("198.51.100.7:");
    assert!(
        wrong.starts_with("exit: 64") && wrong.contains("`198.51.100.7:` is not of the form"),
        "{wrong}"
    );
}

#[test]
fn undeclared_vip_is_an_error() {
    insta::assert_snapshot!(node().run(&["why", "10.99.0.99"]));
    assert!(node().run(&["why", "web"]).starts_with("exit: 64"));
}

#[test]
fn history_indents_consequences() {
    let node =
        Canned::new(|path| (path == "/history?since=12h&vips=0").then(|| HISTORY.to_owned()));
    insta::assert_snapshot!(node.run(&["history", "--since", "12h"]));
    for wrong in [["--since", "yesterday"], ["--kind", "birthday"], ["--vip", "web"]] {
        assert!(node.run(&["history", wrong[0], wrong[1]]).starts_with("exit: 64"), "{wrong:?}");
    }
}

#[test]
fn differences_exit_with_1() {
    insta::assert_snapshot!(node().run(&["diff"]));
    insta::assert_snapshot!(node().run(&["diff", "--format", "json"]));
}

#[test]
fn no_difference_exits_with_0() {
    let healthy = Canned::new(|_| Some(healthy().replace("\"dead\"", "\"alive\"")));
    insta::assert_snapshot!(healthy.run(&["diff", "--strict"]));
    assert!(healthy.run(&["diff", "--format", "json"]).contains("{\"vips\":[]}"));
}

#[test]
fn only_strict_diff_fails_for_other_owners() {
    fn displaced(by_design: bool) -> Option<String> {
        let keys = format!(r#""planned":"edge-b","because":"x","byDesign":{by_design},"actual":"#);
        Some(healthy().replace("\"dead\"", "\"alive\"").replacen("\"actual\":", &keys, 1))
    }
    for (node, shown, strict) in [
        (Canned::new(|_| Some(healthy())), "edge-c is declared, but down\n", "exit: 1"),
        (Canned::new(|_| displaced(false)), "edge-b   edge-a  x\n", "exit: 1"),
        (Canned::new(|_| displaced(true)), "x (by design)\n", "exit: 0"),
    ] {
        let output = node.run(&["diff"]);
        assert!(output.starts_with("exit: 0") && output.contains(shown), "{output}");
        assert!(node.run(&["diff", "--strict"]).starts_with(strict), "{shown}");
    }
}

#[test]
fn wait_ends_when_the_revision_runs() {
    insta::assert_snapshot!(node().run(&["wait", "--revision", "0101"]));
    insta::assert_snapshot!(node().run(&["wait", "--revision", "2f3e4d5c", "--timeout", "10ms"]));
    assert!(node().run(&["wait", "--revision", "no-such-branch"]).starts_with("exit: 64"));
    assert!(node().run(&["wait", "--revision", "0101", "--timeout", "60"]).starts_with("exit: 64"));
}

#[test]
fn commands_need_a_control_socket() {
    insta::assert_snapshot!(node().run(&["drain"]));
    insta::assert_snapshot!(node().run(&["form", "--nodes", "edge-a,edge-b"]));
    for arguments in [
        &["form"][..],
        &["form", "--nodes", "Edge_A"],
        &["drain", "--timeout", "60s"],
        &["resume", "--repo", "."],
        &["status", "--repo", ".", "--config", "x"],
    ] {
        assert!(run(arguments).starts_with("exit: 64"), "{arguments:?}");
    }
}

/// Accepts every command to this node.
fn accept_commands(node: &Canned) {
    let control = UnixListener::bind(node.folder.path().join("control.sock")).unwrap();
    std::thread::spawn(move || {
        for mut stream in control.incoming().flatten() {
            let mut order = String::new();
            let _ = BufReader::new(&stream).read_line(&mut order);
            let _ = stream.write_all(b"{\"done\":\"draining\"}\n");
        }
    });
}

/// A node has only the branch that it follows, so it cannot tell a squashed commit from one that is
/// merged later.
#[test]
fn wait_tells_that_the_branch_has_no_such_commit() {
    let node = Canned::new(|path| match path {
        "/status" => Some(STATUS.to_owned()),
        path if path.starts_with("/runs?revision=abcdef12") => Some("false".to_owned()),
        _ => None,
    });
    accept_commands(&node);
    let shown = node.run(&["wait", "--revision", "abcdef12", "--timeout", "6s"]);
    assert!(
        shown.contains("warning: the branch that the node follows has no commit abcdef12"),
        "{shown}"
    );
}

#[test]
fn wait_names_an_unreadable_source() {
    let node = Canned::new(|path| match path {
        "/status" => Some(STATUS.replace("InvalidManifests", "ServerNotTrusted")),
        path if path.starts_with("/runs?revision=abcdef12") => Some("false".to_owned()),
        _ => None,
    });
    accept_commands(&node);
    let shown = node.run(&["wait", "--revision", "abcdef12", "--timeout", "6s"]);
    assert!(
        shown.contains("warning: the node cannot read its source") && !shown.contains("squashed"),
        "{shown}"
    );
}

#[test]
fn slow_drain_reports_the_vips_left() {
    let node = node();
    accept_commands(&node);
    // A real drain ends too soon for this test, so the VIPs of this node never move.
    let shown = node.run(&["drain", "--wait", "--timeout", "1ms"]);
    let error =
        shown.strip_prefix("exit: 1\n----- stdout -----\n----- stderr -----\n").expect(&shown);
    let manual = std::fs::read_to_string(top().join("docs/errors.md")).unwrap();
    assert!(manual.contains(&format!("```text\n{}```", error.replace("1ms", "60s"))), "{error}");
}

#[test]
fn stopped_node_and_missing_file_are_distinct_errors() {
    let gone = node();
    let text = std::fs::read_to_string(gone.config()).unwrap();
    // Port 9 on the loopback interface: no program listens there.
    let line = text.lines().find(|line| line.starts_with("http")).unwrap();
    std::fs::write(gone.config(), text.replace(line, "http: 127.0.0.1:9")).unwrap();
    insta::assert_snapshot!(gone.run(&["status"]));
    insta::assert_snapshot!(run(&["status", "--config", "/nonexistent/node.yaml"]));
    std::fs::write(gone.config(), text.replace("http", "htp")).unwrap();
    assert!(gone.run(&["status"]).contains("error[RV"));
}

pub(crate) fn git(dir: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new("git");
    let at = "2026-05-04T12:00:00Z";
    command
        .args(["-c", "user.name=edge-b", "-c", "user.email=rendezvip@edge-b"])
        .args(arguments)
        .current_dir(dir);
    command
        .env("GIT_AUTHOR_DATE", at)
        .env("GIT_COMMITTER_DATE", at)
        .env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = command.output().expect("git runs");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A clone with a status branch as the nodes write it, and the commit that the cluster runs.
pub(crate) fn clone() -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let write = |path: &str, text: &str| {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    git(dir, &["init", "-q", "-b", "main"]);
    write("vips/cluster.yaml", "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n");
    for (at, name) in ["edge-a", "edge-b"].iter().enumerate() {
        let node = format!(
            "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: \"10.99.0.1{at}:7847\"}}\n"
        );
        write(&format!("vips/nodes/{name}.yaml"), &node);
    }
    write(
        "vips/web.yaml",
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.0.100]}\n",
    );
    git(dir, &["add", "-A"]);
    git(dir, &["commit", "-qm", "Declare web"]);
    let commit = git(dir, &["rev-parse", "HEAD"]);
    git(dir, &["checkout", "-qb", "rendezvip/status"]);
    let mut history = String::new();
    let moves =
        [("edge-a", "it had no owner", ""), ("edge-b", "edge-a is dead", r#""from":"edge-a","#)];
    for (number, (owner, reason, from)) in moves.into_iter().enumerate() {
        history += &format!(
            r#"{{"log":["{owner}",1,1],"at":"2026-05-04T12:00:0{number}Z","kind":"moved","node":"{owner}",{from}"pool":"web","vips":["10.99.0.100"],"reason":"{reason}"}}"#
        );
        history.push('\n');
        write("vips/status/history/2026-05-04.jsonl", &history);
        let shared = format!(
            "observedRevision: main@sha1:{commit}\n  attemptedRevision: main@sha1:{commit}\n  observedDigest: null\n  conditions: []\n"
        );
        write(
            "vips/status/pools/web.yaml",
            &format!(
                "apiVersion: rendezvip/v1\nkind: PoolStatus\nmetadata: {{name: web}}\nstatus:\n  {shared}  vips: [{{vip: 10.99.0.100, desired: {owner}, actual: {owner}, since: '2026-05-04T12:00:00Z'}}]\n"
            ),
        );
        for node in ["edge-a", "edge-b"] {
            let state = if node == "edge-a" && owner == "edge-b" { "dead" } else { "alive" };
            write(
                &format!("vips/status/nodes/{node}.yaml"),
                &format!(
                    "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\nstatus:\n  {shared}  state: {state}\n  holds: 0\n"
                ),
            );
        }
        write("vips/status/SUMMARY.md", "# lab\n");
        git(dir, &["add", "-A"]);
        let message = format!(
            "{owner} took 10.99.0.100 [skip ci]\n\nRendezvip-Revision: main@sha1:{commit}\nRendezvip-Scribe: edge-b\n"
        );
        git(dir, &["commit", "-qm", &message]);
    }
    git(dir, &["checkout", "-q", "main"]);
    (folder, commit)
}

#[test]
fn clone_gives_the_same_answers_as_a_node() {
    let (folder, commit) = clone();
    // `--repo` accepts the top of the clone and the folder of the manifests.
    for dir in [folder.path().to_owned(), folder.path().join("vips")] {
        let dir = dir.to_str().unwrap();
        let ask = |arguments: &[&str]| {
            let mut all = arguments.to_vec();
            all.extend(["--repo", dir]);
            run(&all)
        };
        let status = ask(&["status", "--format", "json"]);
        let json: serde_json::Value =
            serde_json::from_str(status.lines().nth(2).unwrap()).expect(&status);
        assert_eq!(json["node"], "edge-b");
        assert_eq!(json["revision"], format!("main@sha1:{commit}"));
        assert_eq!(json["members"][0]["state"], "dead");
        assert_eq!(json["vips"][0]["actual"], "edge-b");
        assert!(ask(&["status"]).contains("10.99.0.100"));

        let why = ask(&["why", "10.99.0.100", "--format", "json"]);
        let json: serde_json::Value =
            serde_json::from_str(why.lines().nth(2).unwrap()).expect(&why);
        let ranking: Vec<_> = json["ranking"]
            .as_array()
            .unwrap()
            .iter()
            .map(|rank| (&rank["node"], &rank["eligible"]))
            .collect();
        assert_eq!(ranking.len(), 2, "{why}");
        assert!(ranking.contains(&(&"edge-a".into(), &false.into())), "{why}");
        assert!(ranking.contains(&(&"edge-b".into(), &true.into())), "{why}");
        let moves = json["moves"].as_array().unwrap();
        assert_eq!(moves.len(), 2, "{why}");
        assert_eq!((&moves[1]["from"], &moves[1]["to"]), (&"edge-a".into(), &"edge-b".into()));
        assert_eq!(moves[1]["cause"], "edge-a is dead");

        assert!(ask(&["diff"]).starts_with("exit: 0"), "{}", ask(&["diff"]));
        assert!(ask(&["wait", "--revision", &commit[..8]]).starts_with("exit: 0"));
        let other = ask(&["wait", "--revision", "0123456789", "--timeout", "10ms"]);
        assert!(other.starts_with("exit: 1") && other.contains("RV0613"), "{other}");
    }
}

/// A drained node must not appear as the next owner, and the moves of a VIP must survive a new name
/// of its pool.
#[test]
fn clone_knows_drained_nodes_and_renamed_pools() {
    let (folder, _) = clone();
    let dir = folder.path();
    git(dir, &["checkout", "-q", "rendezvip/status"]);
    let edit = |path: &str, edits: &[(&str, &str)]| {
        let mut text = std::fs::read_to_string(dir.join(path)).unwrap();
        for (old, new) in edits {
            assert!(text.contains(old), "{text}");
            text = text.replace(old, new);
        }
        std::fs::write(dir.join(path), text).unwrap();
    };
    let note = "state: alive\n  note: {reason: Drained, message: drained by hand}";
    edit("vips/status/nodes/edge-a.yaml", &[("state: dead", note)]);
    for path in ["vips/web.yaml", "vips/status/pools/web.yaml"] {
        edit(path, &[("name: web", "name: front")]);
        git(dir, &["mv", path, &path.replace("web", "front")]);
    }
    git(
        dir,
        &["commit", "-qam", "main@sha1:010101010101 runs [skip ci]\n\nRendezvip-Scribe: edge-b\n"],
    );
    let repository = dir.to_str().unwrap();
    let why = run(&["why", "10.99.0.100", "--format", "json", "--repo", repository]);
    let json: serde_json::Value = serde_json::from_str(why.lines().nth(2).unwrap()).expect(&why);
    let drained = json["ranking"]
        .as_array()
        .unwrap()
        .iter()
        .find(|rank| rank["node"] == "edge-a")
        .expect(&why);
    assert_eq!(
        (&drained["eligible"], &drained["reason"]),
        (&false.into(), &"drained by hand".into())
    );
    let causes: Vec<_> =
        json["moves"].as_array().unwrap().iter().map(|one| &one["cause"]).collect();
    assert_eq!(causes, ["it had no owner", "edge-a is dead"]);
    let plan = run(&["plan", &format!("{repository}/vips"), "--running"]);
    assert!(plan.contains("no VIP moves"), "{plan}");

    // A VIP that all nodes refuse has no eligible node, and does not appear as a move in the plan.
    let refused = "desired: null, actual: null, state: refused, note: {reason: Refused, message: 'edge-b: no subnet'}";
    edit("vips/status/pools/front.yaml", &[("desired: edge-b, actual: edge-b", refused)]);
    git(
        dir,
        &["commit", "-qam", "edge-b lost 10.99.0.100 [skip ci]\n\nRendezvip-Scribe: edge-b\n"],
    );
    let why = run(&["why", "10.99.0.100", "--repo", repository]);
    assert!(!why.contains("yes") && why.contains("edge-b: no subnet"), "{why}");
    let plan = run(&["plan", &format!("{repository}/vips"), "--running"]);
    assert!(plan.contains("no VIP moves"), "{plan}");
}

/// The nodes may be down, or may not have fetched the commit.
#[test]
fn unreported_commit_is_a_difference() {
    let (folder, _) = clone();
    let dir = folder.path().to_str().unwrap();
    let diff = |pool: &str| {
        std::fs::write(folder.path().join("vips/web.yaml"), pool).unwrap();
        git(folder.path(), &["commit", "-qam", "another"]);
        run(&["diff", "--repo", dir])
    };
    let web = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.0.101]}\n";
    let shown = diff(web);
    assert!(shown.starts_with("exit: 1") && shown.contains(" is declared, main@"), "{shown}");
    assert!(diff("nonsense\n").starts_with("exit: 1"));
}

#[test]
fn missing_status_branch_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    assert!(run(&["status", "--repo", dir]).contains("error[RV0610]"));
    git(folder.path(), &["init", "-q"]);
    insta::assert_snapshot!(run(&["status", "--repo", dir]).replace(dir, "vips"));
}
