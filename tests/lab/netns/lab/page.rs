//! The live page of `rendezvip lab`, on a pseudo-terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::pty::{OpenptyResult, Winsize, openpty};
use nix::sys::termios::{Termios, tcgetattr};
use rendezvip_lab::now;

use crate::{Turn, needs};

const PATIENCE: Duration = Duration::from_secs(60);

/// A terminal that shows a lab.
struct Terminal {
    keys: File,
    lab: Child,
    said: String,
    slave: OwnedFd,
    /// The settings before the lab started.
    before: Termios,
}

impl Terminal {
    fn start(arguments: &[&str]) -> Self {
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        let OpenptyResult { master, slave } = openpty(&size, None).unwrap();
        // The copy is closed on exec. Otherwise the lab would keep this end open, and outlive the test.
        let keys = File::from(master.try_clone().unwrap());
        drop(master);
        let before = tcgetattr(&slave).unwrap();
        let stdio = || Stdio::from(slave.try_clone().unwrap());
        // A new session with this controlling terminal, so that Ctrl-C reaches the lab.
        let mut lab = Command::new("setsid");
        lab.args(["--ctty", env!("CARGO_BIN_EXE_rendezvip"), "lab"])
            .args(arguments)
            .stdin(stdio())
            .stdout(stdio())
            .stderr(stdio());
        Self { keys, lab: lab.spawn().unwrap(), said: String::new(), slave, before }
    }

    /// Presses keys, as fast as a paste does.
    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    /// Reads the output of half a second, which is longer than a frame. False if there is none.
    fn read(&mut self) -> bool {
        use std::os::fd::AsFd as _;
        let mut fds = [PollFd::new(self.keys.as_fd(), PollFlags::POLLIN)];
        if poll(&mut fds, PollTimeout::from(500_u16)).unwrap() == 0 {
            return false;
        }
        let mut bytes = [0; 65_536];
        let length = self.keys.read(&mut bytes).unwrap();
        self.said += &String::from_utf8_lossy(&bytes[..length]);
        true
    }

    fn read_to_end(&mut self) {
        while self.lab.try_wait().unwrap().is_none() {
            self.read();
        }
        while self.read() {}
    }

    /// The last complete page.
    fn page(&self) -> String {
        let drawn = self.said.rsplit_once("\x1b[J").map_or("", |(drawn, _)| drawn);
        drawn
            .rsplit_once("\x1b[H")
            .map_or("", |(_, page)| page)
            .replace("\x1b[K", "")
            .replace('\r', "")
    }

    /// Waits until `right` accepts the page. None if this machine allows no lab.
    fn until(&mut self, what: &str, right: impl Fn(&str) -> bool) -> Option<String> {
        let limit = now() + PATIENCE;
        loop {
            self.read();
            let page = self.page();
            if right(&page) {
                return Some(page);
            }
            if self.said.contains("RV0380") {
                needs::skip(needs::NO_NAMESPACES);
                // The simulated lab runs instead.
                self.read_to_end();
                return None;
            }
            let last = self.said.rsplit("\x1b[H").next().unwrap_or_default();
            assert!(now() < limit && self.lab.try_wait().unwrap().is_none(), "{what}: {last}");
        }
    }
}

fn served(page: &str) -> bool {
    page.contains("  10.99.0.104  ") && !page.contains("nobody  ") && !page.contains(" 0 VIPs")
}

/// The lines of `rendezvip status` on a page.
fn verdict(page: &str) -> String {
    page.lines().skip(1).take(2).collect::<Vec<_>>().join(" ")
}

#[test]
fn live_page_obeys_keys_and_restores_terminal() {
    let _turn = Turn::take(Turn::MOST);
    let mut terminal = Terminal::start(&[]);
    let Some(_) = terminal.until("every VIP is served", served) else { return };

    // Drain and resume as fast as pages arrive: no VIP gets two owners.
    terminal.press("d");
    terminal.until("a drained node has nothing", |page| page.contains("edge-a  0 VIPs   drained"));
    terminal.press("r");
    terminal.until("it has its VIPs again", served);

    // Keys that arrive together all work.
    terminal.press("3kp");
    let struck = |page: &str| page.contains("daemon killed") && page.contains("10.99.0.112");
    let page = terminal.until("a node is struck, and a pool committed", struck).unwrap();
    let widest = page.lines().map(str::len).max().unwrap();
    assert!(page.lines().count() == 24 && widest < 80 && page.contains("q quit"), "{page}");
    assert!(!terminal.said.contains("TWO OWNERS"), "{page}");

    // The nodes' verdict names a lost quorum, and their commits are on the page.
    terminal.until("git has the status", |page| {
        page.split_once("git log rendezvip/status\n").is_some_and(|(_, log)| log.starts_with("  "))
    });
    terminal.press("2o");
    terminal.until("the quorum is lost", |page| verdict(page).contains("quorum"));

    // Ctrl-C.
    terminal.press("\x03");
    terminal.lab.wait().unwrap();
    while terminal.read() {}
    assert!(terminal.said.ends_with(rendezvip_lab::screen::LEAVE), "{page}");
    assert_eq!(tcgetattr(&terminal.slave).unwrap(), terminal.before);
}

/// The operator quits right after an event, which the nodes have not committed yet.
#[test]
fn kept_repository_has_the_last_event() {
    let _turn = Turn::take(Turn::MOST);
    let directory = tempfile::tempdir().unwrap();
    let mut terminal = Terminal::start(&["--keep", directory.path().to_str().unwrap()]);
    let Some(_) = terminal.until("every VIP is served", served) else { return };
    terminal.press("pq");
    terminal.read_to_end();

    let (_, report) = terminal.said.split_once(rendezvip_lab::screen::LEAVE).unwrap();
    let (_, suggestions) = report.split_once("The repository is in").expect(report);
    let commands: Vec<&str> = suggestions.lines().skip(1).collect();
    assert_eq!(commands.len(), 3, "{report}");
    for (command, vip) in commands.iter().zip(["10.99.0.112", "10.99.0.104", "10.99.0.107"]) {
        let output = Command::new("sh").args(["-c", command]).output().unwrap();
        let has_vip = String::from_utf8_lossy(&output.stdout).contains(vip);
        assert!(output.status.success() && has_vip, "{command}: {output:?}\n{report}");
    }
}

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: shop}\nspec:\n  \
                    activeActive: true\n  addresses: [192.0.2.100]\n";

/// The row of a VIP, from its owner on.
fn row<'a>(page: &'a str, vip: &str) -> &'a str {
    let mut rows = page.lines().filter_map(|line| line.strip_prefix(&format!("  {vip} ")));
    rows.next().unwrap_or_default().trim_start()
}

#[test]
#[ignore = "long: waits for several status commits"]
fn live_page_follows_the_users_clone() {
    let _turn = Turn::take(Turn::MOST);
    let clone = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&clone).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let save = |text: &str| std::fs::write(clone.path().join("shop.yaml"), text).unwrap();
    let serves = |page: &str, vip| row(page, vip).starts_with("edge-");
    save(POOL);
    shell("git init --quiet; git add .");
    let mut terminal = Terminal::start(&[clone.path().to_str().unwrap()]);
    let Some(_) = terminal.until("it is served", |page| serves(page, "192.0.2.100")) else {
        return;
    };

    // An invalid file is refused, and the VIP stays.
    save(&POOL.replace(".100", ".300"));
    let page =
        terminal.until("the nodes refuse it", |page| verdict(page).contains("refuse")).unwrap();
    assert!(serves(&page, "192.0.2.100") && page.contains("shop.yaml:6:"), "{page}");

    // A commit needs another subnet, a server for one check, and a definition for the other.
    let larger = POOL.replace(".100", ".100, 203.0.113.7");
    save(&format!("{larger}  health: [shop, {{tcp: 'node:443'}}]\n  prefer: [edge-a]\n"));
    shell("git -c user.name=ada -c user.email=ada@example.org commit -qam 'Open a second shop'");
    terminal.until("the log names the commit", |page| page.contains("\"Open a second shop\""));
    assert!(terminal.said.contains("another node configuration"), "{}", terminal.said);
    terminal.press("r");
    terminal.until("the new VIP is served", |page| row(page, "203.0.113.7").starts_with("edge-a"));

    terminal.press("f");
    let has_left = |page: &str| serves(page, "192.0.2.100") && page.contains("edge-a  0 VIPs");
    terminal.until("a failed check moves the VIPs", has_left);

    // The commands of the help work outside the lab.
    terminal.press("?");
    let help =
        terminal.until("the help is shown", |page| page.contains("another terminal")).unwrap();
    let commands: Vec<&str> = help.lines().filter(|line| line.starts_with("  ")).collect();
    let (directory, commands) = commands.split_first().unwrap();
    assert_eq!(commands.len(), 4, "{help}");
    for command in commands {
        // `diff` exits with 1 while a VIP moves.
        let output = shell(&format!("{directory}; {command} || [ $? = 1 ]"));
        assert!(
            output.contains("192.0.2.100") || output.contains("no difference"),
            "{command}: {output}"
        );
    }

    terminal.press("q");
    terminal.read_to_end();
    let (_, report) = terminal.said.split_once(rendezvip_lab::screen::LEAVE).unwrap();
    assert!(
        report.contains("-- status/pools/shop.yaml") && report.contains("+    actual: edge-"),
        "{report}"
    );
    assert_eq!(shell(&format!("{directory} 2>/dev/null || echo removed")), "removed\n");
}

#[test]
#[ignore = "long: waits for several status commits"]
fn live_page_ends_with_the_users_change() {
    let _turn = Turn::take(Turn::MOST);
    let clone = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let status = Command::new("sh").args(["-ec", script]).current_dir(&clone).status();
        assert!(status.unwrap().success(), "{script}");
    };
    let save = |text: &str| std::fs::write(clone.path().join("shop.yaml"), text).unwrap();
    save(POOL);
    shell("git init --quiet; git add .");
    let mut terminal = Terminal::start(&[clone.path().to_str().unwrap()]);
    let Some(_) = terminal.until("it reports", |page| page.contains("First report")) else {
        return;
    };
    terminal.press("o");
    terminal.until("the log has the death", |page| {
        page.split("git log").nth(1).is_some_and(|log| log.contains("edge-a is down"))
    });
    save(&format!("{POOL}  description: Shoes\n"));
    terminal.until("the lab has the file", |page| page.contains("Save shop.yaml"));
    shell("git -c user.name=ada -c user.email=ada@example.org commit -qam 'Describe the shop'");
    terminal.until("the lab has the commit", |page| page.contains("Describe the shop"));
    terminal.press("q");
    terminal.read_to_end();

    let (_, report) = terminal.said.split_once(rendezvip_lab::screen::LEAVE).unwrap();
    let (log, diff) = report.split_once("$ git diff").expect(report);
    assert!(log.contains("\"Describe the shop\""), "{report}");
    assert!(diff.contains("Shoes") && !diff.contains("-    actual:"), "{report}");
}
