//! The page on moving from keepalived, followed from top to bottom. `tests/kubernetes` follows the
//! one for MetalLB.
//!
//! Every indented line of the page is a command, and a workstation on the segment runs them in
//! order. The hosts run real daemons and the real keepalived. Stand-ins take the place of programs
//! that need a whole machine or another network: `ssh`, `scp`, `ssh-keyscan`, `systemctl` and
//! `chown`. The URL of the git server becomes a path.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::client::Client;
use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_lab::now;
use rendezvip_stage::segment::Segment;
use rendezvip_status::snapshot::{Snapshot, VipState};

use crate::operation::errors::{BIN, furnish};
use crate::support::stages::within;
use crate::{in_a_patient_lab, needs};

/// The URL in the pages.
const URL: &str = "ssh://git@git.lan/vips.git";

/// Longer than any command takes: a trial, or a commit that all nodes have to fetch.
const PATIENCE: Duration = Duration::from_secs(180);

/// Programs of the workstation and the hosts. `$SEGMENT` is a folder that all of them see.
const STAND_INS: [(&str, &str); 5] = [
    (
        "ssh",
        r#"asked=$(mktemp -d "$SEGMENT/ssh.XXXXXX")
printf %s "${1#*@}" > "$asked/host"
shift
printf %s "$*" > "$asked/command"
mv "$asked" "$asked.asked"
until [ -e "$asked.asked/code" ]; do sleep 0.02; done
cat "$asked.asked/out"
exit "$(cat "$asked.asked/code")""#,
    ),
    (
        "scp",
        r#"for last; do :; done
case $last in
*:*) while [ $# -gt 1 ]; do
        carried=$(mktemp -d "$SEGMENT/scp.XXXXXX")
        cp -p "$1" "$carried"
        case $last in */) to=${last#*:}$(basename "$1") ;; *) to=${last#*:} ;; esac
        ssh "${last%%:*}" "cp -p '$carried/$(basename "$1")' '$to'"
        shift
    done ;;
*) ssh "${1%%:*}" "cat '${1#*:}'" > "$last" ;;
esac"#,
    ),
    ("ssh-keyscan", r#"echo "$1 ssh-ed25519 AAAA""#),
    (
        "systemctl",
        r#"case $* in
"start rendezvip") setsid rendezvip run > /run/rendezvip.log 2>&1 & ;;
"enable keepalived") ;;
"reload keepalived" | "reload-or-restart keepalived") kill -HUP "$(cat /run/keepalived.pid)" ;;
*) exit 1 ;;
esac"#,
    ),
    // The hosts have no user `rendezvip`.
    ("chown", "exit 0"),
];

/// The commands of a page: its indented lines, outside of blocks.
fn commands(page: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
    let text = fs::read_to_string(path).unwrap();
    let mut is_block = false;
    let mut found = Vec::new();
    for line in text.lines() {
        is_block ^= line.starts_with("```");
        if let Some(command) = line.strip_prefix("    ").filter(|_| !is_block) {
            found.push(command.to_owned());
        }
    }
    assert!(found.len() > 20, "{page} has only {} commands", found.len());
    found
}

/// A workstation and hosts, as the pages describe them.
struct Site {
    segment: Segment,
    client: Client,
    bystander: Bystander,
    folder: PathBuf,
    url: String,
    /// Requests to other hosts that are under way.
    asked: Vec<(PathBuf, Child)>,
}

impl Site {
    fn new(hosts: &[&str], vips: &[IpAddr]) -> Self {
        let folder = Path::new(ROOT).join("moving");
        fs::create_dir_all(&folder).unwrap();
        for (name, text) in STAND_INS {
            let path = folder.join(name);
            crate::executable::write(&path, format!("#!/bin/sh -e\n{text}\n"));
        }
        let segment = Segment::new(hosts, false).unwrap();
        let client = Client::start(segment.client()).unwrap();
        let bystander =
            Bystander::start(segment.bystander(), "eth0", segment.bystander_addresses()).unwrap();
        client.watch(&vips.iter().copied().collect());
        bystander.watch(&vips.iter().copied().collect());
        for place in segment.nodes().iter().map(|node| node.host()).chain([segment.client()]) {
            place.run(furnish);
            place.run(|| fs::create_dir("/etc/rendezvip")).unwrap();
        }
        let url = folder.join("vips.git").display().to_string();
        let made = Command::new("git")
            .args(["init", "-q", "--bare", "-b", "main", &url])
            .status()
            .unwrap();
        assert!(made.success());
        fs::write(folder.join("cwd"), "/srv").unwrap();
        Self { segment, client, bystander, folder, url, asked: Vec::new() }
    }

    fn shell(&self, text: &str) -> Command {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("sh");
        command.args(["-ec", text]).env("PATH", format!("{}:{BIN}:{path}", self.folder.display()));
        command.env("SEGMENT", &self.folder).stdin(Stdio::null());
        for role in ["AUTHOR", "COMMITTER"] {
            command
                .env(format!("GIT_{role}_NAME"), "A. Person")
                .env(format!("GIT_{role}_EMAIL"), "person@lab.example");
        }
        command
    }

    /// Runs a command of the page on the workstation, in the directory in which the last one ended.
    fn follow(&mut self, command: &str) {
        println!("$ {command}");
        let cwd = self.folder.join("cwd");
        let text = format!(
            "cd \"$(cat {0})\"\n{1}\npwd > {0}",
            cwd.display(),
            command.replace(URL, &self.url)
        );
        let out = self.folder.join("out");
        let mut shell = self.shell(&text);
        shell
            .stdout(File::create(&out).unwrap())
            .stderr(File::options().append(true).open(&out).unwrap());
        let mut child = self.segment.client().spawn(shell).unwrap();
        let mut ended = None;
        let is_over = within(PATIENCE, || {
            self.answer();
            ended = child.try_wait().unwrap();
            ended.is_some()
        });
        let said = String::from_utf8_lossy(&fs::read(&out).unwrap()).into_owned();
        println!("{said}");
        // These hosts have no disk, which `doctor` finds.
        let mut faults = said.lines().filter(|line| line.starts_with("fix "));
        let is_examined =
            command.contains("rendezvip doctor") && faults.all(|line| line.contains("RV0327"));
        assert!(
            is_over && ended.is_some_and(|status| status.success() || is_examined),
            "`{command}`: {ended:?}\n{said}{}",
            self.logs()
        );
    }

    /// Starts the commands that `ssh` has requested, and reports those that have ended.
    fn answer(&mut self) {
        for entry in fs::read_dir(&self.folder).unwrap().flatten() {
            let path = entry.path();
            let is_new =
                path.extension().is_some_and(|it| it == "asked") && !path.join("out").exists();
            if !is_new {
                continue;
            }
            let read = |name: &str| fs::read_to_string(path.join(name)).unwrap();
            let mut command = self.shell(&read("command"));
            let out = File::create(path.join("out")).unwrap();
            command.current_dir("/").stderr(out.try_clone().unwrap()).stdout(out);
            let child = self.segment.node(&read("host")).host().spawn(command).unwrap();
            self.asked.push((path, child));
        }
        self.asked.retain_mut(|(path, child)| match child.try_wait().unwrap() {
            Some(status) => {
                fs::write(path.join("code.new"), status.code().unwrap_or(1).to_string()).unwrap();
                fs::rename(path.join("code.new"), path.join("code")).unwrap();
                false
            }
            None => true,
        });
    }

    fn place(&self, host: &str) -> &Host {
        self.segment.node(host).host()
    }

    /// Waits until the VIPs answer. `why` names the last step of the page.
    fn serves(&self, vips: &[IpAddr], why: &str) {
        let vips = vips.iter().copied().collect();
        assert!(
            self.client.answered(&vips, Duration::from_secs(30)),
            "{why}: {:?}\n{}",
            self.client.report(),
            self.logs()
        );
    }

    fn logs(&self) -> String {
        let log = |name: &str| {
            let text = self
                .place(name)
                .run(|| fs::read_to_string("/run/rendezvip.log").unwrap_or_default());
            let lines: Vec<&str> = text.lines().collect();
            format!("\n{name}:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        self.segment.nodes().iter().map(|node| log(node.name())).collect()
    }

    /// Whether rendezvip serves every VIP that it knows. While it knows none, the other program
    /// serves them.
    fn holds(&self, host: &str, count: usize) -> bool {
        let mut command = Command::new(format!("{BIN}/rendezvip"));
        command.args(["status", "--format", "json"]);
        let output = self.place(host).output(command).unwrap();
        let status: Option<Snapshot> = serde_json::from_slice(&output.stdout).ok();
        status.is_some_and(|it| {
            it.vips.len() == count && it.vips.iter().all(|vip| vip.state == VipState::Held)
        })
    }

    /// Follows the page. Whenever VIPs have changed hands, the right program must serve them.
    fn follow_page(mut self, page: &str, vips: &[IpAddr]) {
        self.serves(vips, "before the move");
        let start = now();
        let first = self.segment.nodes()[0].name().to_owned();
        let (mut count, mut turns) = (0, 0);
        let mut returned = None;
        for command in commands(page) {
            if turns == 1 && command.contains("restart keepalived") {
                // rendezvip serves nothing any more. On a busy machine, keepalived starts with two
                // masters.
                returned = Some(now());
            }
            self.follow(&command);
            if command.starts_with("git add pools") {
                count = vips.len();
            } else if command.starts_with("git rm") {
                count = 0;
            }
            let turns_over = ["reload keepalived", "restart keepalived"];
            // Without its `notify` lines, an instance serves as before.
            if turns_over.iter().any(|turn| command.contains(turn)) && !command.contains("notify") {
                turns += 1;
                assert!(
                    within(Duration::from_secs(30), || self.holds(&first, count)),
                    "{command}{}",
                    self.logs()
                );
                self.serves(vips, &command);
            }
        }
        assert_eq!(turns, 2, "there and back");
        let mut both = self.bystander.overlaps(start);
        both.retain(|overlap| returned.is_none_or(|at| overlap.at < at));
        // Two nodes are no majority for each other. If the machine stands still, both may serve, so
        // a stall excuses that.
        let are_two = self.segment.nodes().len() == 2;
        let what =
            if are_two { "both nodes served alone" } else { rendezvip_stage::stage::TWO_AT_ONCE };
        assert!(both.is_empty(), "{what}: {both:?}");
    }
}

#[test]
#[ignore = "long: takes about 50 s"]
fn page_leads_from_keepalived_and_back() {
    in_a_patient_lab(|| {
        let programs = [("keepalived", "keepalived"), ("openssh-client", "ssh-keygen")];
        if programs
            .map(|(package, program)| needs::program(package, program))
            .iter()
            .any(Option::is_none)
        {
            return;
        }
        let vips = ["10.99.0.100".parse().unwrap()];
        let site = Site::new(&["lb1", "lb2"], &vips);
        for (host, state, priority) in [("lb1", "MASTER", 150), ("lb2", "BACKUP", 100)] {
            let text = format!(
                "global_defs {{\n    router_id {host}\n}}\n\nvrrp_instance WEB {{\n    state {state}\n    interface eth0\n    \
                 virtual_router_id 51\n    priority {priority}\n    virtual_ipaddress {{\n        10.99.0.100/16\n    }}\n}}\n"
            );
            site.place(host).run(move || {
                fs::create_dir("/run/keepalived").unwrap();
                // The host's own folder, if it has one, is a link.
                let _ = fs::remove_file("/etc/keepalived");
                fs::create_dir("/etc/keepalived").unwrap();
                fs::write("/etc/keepalived/keepalived.conf", text).unwrap();
            });
            let start = "keepalived --log-console --vrrp --pid=/run/keepalived.pid --vrrp_pid=/run/keepalived-vrrp.pid";
            let mut command =
                site.shell(&format!("setsid {start} --dont-fork > /run/keepalived.log 2>&1 &"));
            command.stdout(Stdio::null()).stderr(Stdio::null());
            assert!(site.place(host).spawn(command).unwrap().wait().unwrap().success());
        }
        site.follow_page("migrate-keepalived.md", &vips);
    });
}
