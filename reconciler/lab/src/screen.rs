//! The live page of `rendezvip lab`: the cluster of the script, with a key for each fault.
//!
//! In: keys. Out: a page that is redrawn in place: nodes, VIPs, the owner and last silence of each,
//! recent events.
//! Not here: the script (`story`), restoring the terminal after a crash (the command that entered
//! the lab).

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use nix::unistd::read;

use super::stage::Stage;
use super::story::{API, NODES, first_stage, span};
use super::{LabError, Step, now};
use rendezvip_types::time::Instant;

/// How often the page is drawn.
const FRAME: u16 = 200;

/// A claim older than this has expired: three requests went unanswered.
const FRESH: Duration = Duration::from_millis(80);

/// Maximum number of events on the page, if there is room.
const EVENTS: usize = 12;

/// The owner shown for a VIP that nobody claims.
const NOBODY: &str = "nobody";

/// Switches to the alternate screen, its top left corner, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[H\x1b[?25l";

/// Shows the cursor again and returns to the shell's screen.
pub const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// The last fault or order of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Up,
    Killed,
    Hung,
    Cut,
    Off,
    Drained,
}

impl Health {
    const fn text(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Killed => "daemon killed",
            Self::Hung => "frozen (SIGSTOP)",
            Self::Cut => "cable unplugged",
            Self::Off => "powered off",
            Self::Drained => "drained",
        }
    }
}

/// One row of the page.
#[derive(Debug, Clone)]
struct Row {
    vip: IpAddr,
    owner: String,
    /// The planned owner.
    wanted: String,
    silence: Duration,
    ongoing: bool,
}

/// The content of the page.
#[derive(Debug)]
struct Page {
    nodes: Vec<(&'static str, Health)>,
    chosen: usize,
    rows: Vec<Row>,
    events: VecDeque<(Duration, String)>,
}

impl Page {
    /// The lines that fit a terminal of `rows` and `columns`.
    fn lines(&self, rows: usize, columns: usize) -> Vec<String> {
        const KEYS: [&str; 3] = [
            "",
            "  1 2 3 select node    k kill -9    h freeze    c unplug    o power off",
            "  d drain    r recover or resume    p commit a pool    q quit",
        ];
        let mut lines = vec![
            "rendezvip lab: three nodes, and a client that probes each VIP every 5 ms".to_owned(),
        ];
        lines.push(String::new());
        for (number, (name, health)) in self.nodes.iter().enumerate() {
            let mark = if number == self.chosen { '>' } else { ' ' };
            let holds = self.rows.iter().filter(|row| row.owner == *name).count();
            // A node is held back if it returned twice within minutes, or was drained before it
            // froze. `resume` ends both.
            let away =
                |row: &&Row| row.wanted == *name && row.owner != *name && row.owner != NOBODY;
            let held_back = match self.rows.iter().filter(away).count() {
                count @ 1.. if *health == Health::Up => format!(", {count} held back (r resumes)"),
                _ => String::new(),
            };
            lines.push(format!(
                "{mark} {} {name}  {holds:>2} VIPs  {}{held_back}",
                number + 1,
                health.text()
            ));
        }
        lines.push(String::new());
        lines.push(format!(
            "  {:<16}{:<20}{}",
            "VIP", "owner", "longest silence since the last action"
        ));
        for row in &self.rows {
            let silence = match (row.silence.is_zero(), row.ongoing) {
                (true, _) => "none".to_owned(),
                (false, false) => span(row.silence),
                (false, true) => format!("{} so far", span(row.silence)),
            };
            lines.push(format!("  {:<16}{:<20}{silence}", row.vip.to_string(), row.owner));
        }
        lines.push(String::new());
        let room = rows.saturating_sub(lines.len() + KEYS.len());
        for (at, event) in self.events.iter().skip(self.events.len().saturating_sub(room)) {
            let millis = at.as_millis();
            lines.push(format!("  {:>4}.{:03} s  {event}", millis / 1_000, millis % 1_000));
        }
        lines.extend(KEYS.map(str::to_owned));
        lines.truncate(rows);
        lines.into_iter().map(|line| line.chars().take(columns).collect()).collect()
    }

    fn event(&mut self, at: Duration, event: impl Into<String>) {
        self.events.push_back((at, event.into()));
        while self.events.len() > EVENTS {
            self.events.pop_front();
        }
    }
}

/// Shows the lab live until `q`; stdin and stdout must be a terminal.
pub fn show() -> Result<(), LabError> {
    /// The rate limit of the status branch allows a commit every 15 s.
    const LAST_COMMIT: Duration = Duration::from_secs(20);
    let stdin = io::stdin();
    let before = tcgetattr(&stdin).step(|| "read the terminal's settings".to_owned())?;
    let mut raw = before.clone();
    // Keys arrive one at a time and without echo. Ctrl-C still ends the lab. Ctrl-Z is off: nobody
    // would restore the terminal for the shell.
    raw.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
    raw.control_chars[SpecialCharacterIndices::VSUSP as usize] = 0;
    raw.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
    raw.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
    tcsetattr(&stdin, SetArg::TCSANOW, &raw).step(|| "set the terminal up".to_owned())?;
    println!("{ENTER}creating the segment and starting three nodes ...");
    let ended = Screen::begin().and_then(|mut screen| {
        screen.run()?;
        Ok(screen.stage)
    });
    print!("{LEAVE}");
    let _ = io::stdout().flush();
    tcsetattr(&stdin, SetArg::TCSANOW, &before).step(|| "put the terminal back".to_owned())?;
    let stage = ended?;
    if stage.await_status(Duration::ZERO).is_err() {
        println!("Waiting up to {} for the nodes to commit the last event ...", span(LAST_COMMIT));
        if let Err(difference) = stage.await_status(LAST_COMMIT) {
            println!("The status in git is not up to date: {difference}");
        }
    }
    print!("{}", stage.cluster.repository.review());
    Ok(())
}

struct Screen {
    stage: Stage,
    page: Page,
    began: Instant,
    owners: BTreeMap<IpAddr, String>,
    api: bool,
    /// Double owners up to this instant have been reported.
    doubled: Instant,
}

impl Screen {
    fn begin() -> Result<Self, LabError> {
        let began = now();
        let mut stage = first_stage()?;
        stage.start_all()?;
        let page = Page {
            nodes: NODES.iter().map(|name| (*name, Health::Up)).collect(),
            chosen: 0,
            rows: Vec::new(),
            events: VecDeque::new(),
        };
        Ok(Self { stage, page, began, owners: BTreeMap::new(), api: false, doubled: began })
    }

    fn run(&mut self) -> Result<(), LabError> {
        loop {
            self.look();
            self.draw().step(|| "draw the page".to_owned())?;
            if let Some(key) = key().step(|| "read a key".to_owned())? {
                if key == b'q' {
                    return Ok(());
                }
                // A failed action is shown as an event, and the lab continues.
                if let Err(error) = self.press(key) {
                    let at = now().since(self.began);
                    self.page.event(at, error.to_string().lines().next().unwrap_or_default());
                }
            }
        }
    }

    /// Updates the page and adds an event for each change.
    fn look(&mut self) {
        let claimed = self.stage.bystander.claimants(now().before(FRESH));
        let report = self.stage.client.report();
        let at = now().since(self.began);
        self.page.rows.clear();
        for (vip, wanted) in self.stage.wanted() {
            let owner =
                claimed.get(vip).map_or_else(|| NOBODY.to_owned(), |mac| self.stage.name(*mac));
            let wanted = self.stage.name(*wanted);
            let service = report.get(vip).copied().unwrap_or_default();
            let before = self.owners.insert(*vip, owner.clone());
            if let Some(before) = before.filter(|before| *before != owner) {
                self.page.event(at, format!("{vip}: {before} -> {owner}"));
            }
            self.page.rows.push(Row {
                vip: *vip,
                owner,
                wanted,
                silence: service.longest,
                ongoing: service.ongoing,
            });
        }
        for (number, name) in NODES.into_iter().enumerate() {
            let (_, health) = &mut self.page.nodes[number];
            if *health == Health::Up
                && let Some(status) = self.stage.cluster.ended(name)
            {
                *health = Health::Killed;
                self.page.event(at, format!("{name}: the daemon exited: {status}"));
            }
        }
        // Only two answers to one request prove two owners. Two claims in short order do not: a
        // VIP may move as fast as somebody presses keys.
        let doubles = self.stage.bystander.doubles(now().before(Duration::from_secs(1)));
        if let Some(one) =
            doubles.iter().filter(|one| one.at > self.doubled).max_by_key(|one| one.at)
        {
            self.doubled = one.at;
            let macs = one.macs.iter().map(|mac| self.stage.name(*mac)).collect::<Vec<_>>();
            self.page.event(at, format!("TWO OWNERS of {}: {}", one.vip, macs.join(" and ")));
        }
    }

    fn press(&mut self, key: u8) -> Result<(), LabError> {
        let (name, health) = self.page.nodes[self.page.chosen];
        let at = now().since(self.began);
        let runs = |health| matches!(health, Health::Up | Health::Drained);
        let has_effect = match key {
            b'1'..=b'3' => {
                self.page.chosen = usize::from(key - b'1');
                false
            }
            b'k' | b'h' | b'c' | b'o' => runs(health),
            b'd' => health == Health::Up,
            b'r' | b'p' => true,
            _ => false,
        };
        if !has_effect {
            return Ok(());
        }
        // Before the action: a command returns only after clients have noticed it.
        self.stage.client.mark();
        let (health, event) = match (key, health) {
            (b'p', _) => {
                let (text, message) =
                    if self.api { ("", "Remove pool api") } else { (API, "Add pool api") };
                self.api = !self.api;
                let fetching =
                    self.page.nodes.iter().find(|(_, health)| runs(*health)).map(|(name, _)| *name);
                let suffix = if fetching.is_none() { "; no node is running" } else { "" };
                self.page.event(at, format!("git push: {message}{suffix}"));
                return self.stage.push(message, &[("pools/api.yaml", text)], fetching);
            }
            (b'k', _) => {
                self.stage
                    .cluster
                    .kill_daemon(name)
                    .step(|| format!("kill the daemon of {name}"))?;
                (Health::Killed, "kill -9 of the daemon")
            }
            (b'h', _) => {
                self.stage
                    .cluster
                    .segment
                    .node(name)
                    .host()
                    .stop_all()
                    .step(|| format!("stop {name}"))?;
                (Health::Hung, "SIGSTOP to all processes")
            }
            (b'c', _) => {
                self.stage.cluster.segment.pull_cable(name).step(|| format!("cut {name} off"))?;
                (Health::Cut, "cable unplugged")
            }
            (b'o', _) => {
                self.stage.cluster.segment.power_off(name).step(|| format!("power {name} off"))?;
                (Health::Off, "power off")
            }
            (b'd', _) => {
                self.stage.command(name, &["drain"])?;
                (Health::Drained, "rendezvip drain")
            }
            (_, Health::Killed) => {
                self.stage.cluster.start(name)?;
                (Health::Up, "daemon started")
            }
            (_, Health::Hung) => {
                self.stage
                    .cluster
                    .segment
                    .node(name)
                    .host()
                    .continue_all()
                    .step(|| format!("continue {name}"))?;
                (Health::Up, "SIGCONT to all processes")
            }
            (_, Health::Cut) => {
                self.stage.cluster.segment.plug_cable(name).step(|| format!("plug {name} in"))?;
                (Health::Up, "cable plugged in")
            }
            (_, Health::Off) => {
                self.stage.cluster.segment.power_on(name)?;
                self.stage.cluster.start(name)?;
                (Health::Up, "power on")
            }
            (_, Health::Up | Health::Drained) => {
                self.stage.command(name, &["resume"])?;
                (Health::Up, "rendezvip resume")
            }
        };
        self.page.nodes[self.page.chosen] = (name, health);
        self.page.event(at, format!("{name}: {event}"));
        Ok(())
    }

    fn draw(&self) -> io::Result<()> {
        let (rows, columns) = size();
        // The page is drawn over the last one and each line cleared to its end, which avoids
        // flicker. The last column stays empty, because clearing would erase it.
        let page = format!("\x1b[H{}\x1b[J", self.page.lines(rows, columns - 1).join("\x1b[K\r\n"));
        let mut stdout = io::stdout().lock();
        stdout.write_all(page.as_bytes())?;
        stdout.flush()
    }
}

/// Rows and columns of the terminal, or 24 and 80 if it does not report them.
fn size() -> (usize, usize) {
    let size = terminal_size::terminal_size().filter(|(columns, rows)| columns.0 > 0 && rows.0 > 0);
    size.map_or((24, 80), |(columns, rows)| (rows.0.into(), columns.0.into()))
}

/// The key that was pressed within a frame. A closed terminal counts as `q`.
fn key() -> io::Result<Option<u8>> {
    let stdin = io::stdin();
    let mut fds = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    if poll(&mut fds, PollTimeout::from(FRAME))? == 0 {
        return Ok(None);
    }
    // Bypasses `Stdin`, because `poll` does not see keys in its buffer.
    let mut byte = [0; 1];
    Ok(Some(if read(&stdin, &mut byte)? == 0 { b'q' } else { byte[0] }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_owners_and_events() {
        let row = |vip: &str, owner: &str, wanted: &str, silence, ongoing| Row {
            vip: vip.parse().unwrap(),
            owner: owner.to_owned(),
            wanted: wanted.to_owned(),
            silence: Duration::from_millis(silence),
            ongoing,
        };
        let mut page = Page {
            nodes: vec![("edge-a", Health::Killed), ("edge-b", Health::Up), ("edge-c", Health::Up)],
            chosen: 0,
            rows: vec![
                row("10.99.0.100", "edge-b", "edge-a", 12, false),
                row("10.99.0.101", "nobody", "edge-a", 140, true),
                row("fd99::100", "edge-c", "edge-b", 0, false),
            ],
            events: VecDeque::new(),
        };
        page.event(Duration::from_millis(12_345), "edge-a: kill -9 of the daemon");
        page.event(Duration::from_millis(12_360), "10.99.0.100: edge-a -> edge-b");
        insta::assert_snapshot!(page.lines(24, 79).join("\n"), @r"
        rendezvip lab: three nodes, and a client that probes each VIP every 5 ms

        > 1 edge-a   0 VIPs  daemon killed
          2 edge-b   1 VIPs  up, 1 held back (r resumes)
          3 edge-c   1 VIPs  up

          VIP             owner               longest silence since the last action
          10.99.0.100     edge-b              12 ms
          10.99.0.101     nobody              140 ms so far
          fd99::100       edge-c              none

            12.345 s  edge-a: kill -9 of the daemon
            12.360 s  10.99.0.100: edge-a -> edge-b

          1 2 3 select node    k kill -9    h freeze    c unplug    o power off
          d drain    r recover or resume    p commit a pool    q quit
        ");
    }
}
