//! Lays out the live page for a terminal of any size.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use unicode_width::UnicodeWidthChar as _;

use crate::narrator::span;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::columns::wrap;
use rendezvip_types::vip;

/// Maximum number of events on the page, if there is room.
const EVENTS: usize = 12;

/// Maximum number of status commits on the page, if there is room.
const COMMITS: usize = 5;

/// Maximum number of nodes on the page. The list follows the selection.
const NODES: usize = 6;

const KEYS: [&str; 2] = [
    "1-9 select  k kill -9  h freeze  c unplug  o power off  d drain  f fail check",
    "r recover  p commit a pool  ? run status, why and diff against the lab  q quit",
];

/// The last fault or order of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Up,
    Killed,
    Hung,
    Cut,
    Off,
    Drained,
}

impl Health {
    /// Whether the daemon runs, and is connected.
    pub(crate) const fn runs(self) -> bool {
        matches!(self, Self::Up | Self::Drained)
    }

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

#[derive(Debug, Clone)]
pub(crate) struct NodeRow {
    pub name: String,
    pub health: Health,
    pub failing_checks: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct VipRow {
    pub vip: IpAddr,
    pub owner: Option<String>,
    pub planned: Option<String>,
    /// The longest silence since the last action.
    pub silence: Duration,
    pub is_silent: bool,
}

/// The content of the page.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub title: String,
    /// The first line of `rendezvip status`.
    pub verdict: String,
    pub nodes: Vec<NodeRow>,
    /// The index of the selected node.
    pub chosen: usize,
    pub vips: Vec<VipRow>,
    /// The status commits, oldest first.
    pub commits: Vec<String>,
    events: VecDeque<(Duration, String)>,
}

impl Page {
    pub(crate) fn event(&mut self, at: Duration, event: impl Into<String>) {
        self.events.push_back((at, event.into()));
        while self.events.len() > EVENTS {
            self.events.pop_front();
        }
    }

    /// The lines that fit a terminal of `rows` and `columns`.
    pub(crate) fn lines(&self, rows: usize, columns: usize) -> Vec<String> {
        let mut head = vec![self.title.clone()];
        let mut verdict = wrap(&format!("status: {}", self.verdict), columns);
        verdict.resize(2, String::new());
        head.extend(verdict);
        let nodes = self.node_lines();
        let events = self.event_lines(columns);

        // Each list gets its essential lines first, and then more while there is room.
        let headings = 2;
        let mut room = rows.saturating_sub(head.len() + nodes.len() + headings + KEYS.len());
        let mut grant = |wanted: usize| {
            let granted = wanted.min(room);
            room -= granted;
            granted
        };
        let mut vips = grant(self.vips.len().min(3));
        let mut commits = grant(2);
        let mut recent = grant(2);
        vips += grant(self.vips.len() - vips);
        let gaps = grant(4);
        commits += grant(1);
        recent += grant(EVENTS / 2);
        commits += grant(COMMITS - commits);
        recent += grant(usize::MAX);

        let mut log = vec!["git log rendezvip/status".to_owned()];
        log.extend(self.commits.iter().rev().take(commits).map(|commit| format!("  {commit}")));
        log.resize(1 + commits, String::new());
        let mut events = events[events.len().saturating_sub(recent)..].to_vec();
        events.resize(recent, String::new());

        let mut lines = head;
        for (index, part) in [nodes, self.vip_lines(vips), log, events].into_iter().enumerate() {
            lines.extend(part);
            if index < gaps {
                lines.push(String::new());
            }
        }
        lines.extend(KEYS.map(str::to_owned));
        fit(&lines, rows, columns)
    }

    fn node_lines(&self) -> Vec<String> {
        let width = self.nodes.iter().map(|node| node.name.len()).max().unwrap_or_default();
        let first = (self.chosen + 1).saturating_sub(NODES);
        let mut lines = Vec::new();
        for (index, node) in self.nodes.iter().enumerate().skip(first).take(NODES) {
            let mark = if index == self.chosen { '>' } else { ' ' };
            let name = Some(&node.name);
            let holds = vip::count(self.vips.iter().filter(|it| it.owner.as_ref() == name).count());
            // A node is held back if it returned twice within minutes, or was drained before it
            // froze. `resume` ends both.
            let is_away = |row: &&VipRow| {
                row.planned.as_ref() == name && row.owner.is_some() && row.owner != row.planned
            };
            let remark = match (node.failing_checks, self.vips.iter().filter(is_away).count()) {
                (failing @ 1.., _) => format!(", {failing} of its checks failed"),
                (0, away @ 1..) if node.health == Health::Up => {
                    format!(", {away} held back (r resumes)")
                }
                _ => String::new(),
            };
            let health = node.health.text();
            let number = index + 1;
            lines.push(format!(
                "{mark} {number} {:<width$}  {holds:<8} {health}{remark}",
                node.name
            ));
        }
        if self.nodes.len() > NODES {
            lines.push(format!("  {} nodes in all; Tab selects the next", self.nodes.len()));
        }
        lines
    }

    /// The heading and `room` more lines. If not all VIPs fit, those in trouble come first.
    fn vip_lines(&self, room: usize) -> Vec<String> {
        let mut rows: Vec<&VipRow> = self.vips.iter().collect();
        let is_cut = rows.len() > room;
        if is_cut {
            rows.sort_by_key(|row| (row.owner.is_some(), row.silence.is_zero()));
            rows.truncate(room.saturating_sub(1));
        }
        let vips = rows.iter().map(|row| row.vip.to_string().len()).fold(13, usize::max);
        let owners = self.nodes.iter().map(|node| node.name.len()).fold(10, usize::max);
        let line = |vip: &str, owner: &str, silence: &str| {
            format!("  {vip:<vips$}  {owner:<owners$}  {silence}")
        };
        let mut lines = vec![line("VIP", "owner", "longest silence since the last action")];
        for row in &rows {
            let silence = match (row.silence.is_zero(), row.is_silent) {
                (true, _) => "none".to_owned(),
                (false, false) => span(row.silence),
                (false, true) => format!("{} so far", span(row.silence)),
            };
            let owner = row.owner.as_deref().unwrap_or("nobody");
            lines.push(line(&row.vip.to_string(), owner, &silence));
        }
        if is_cut {
            lines.push(format!("  and {} more", self.vips.len() - rows.len()));
        }
        lines
    }

    fn event_lines(&self, columns: usize) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, event) in &self.events {
            let tenths = at.as_millis() / 100;
            let mut margin = format!("{:>4}.{} s  ", tenths / 10, tenths % 10);
            for line in wrap(event, columns.saturating_sub(margin.len())) {
                lines.push(format!("{margin}{line}"));
                margin = " ".repeat(margin.len());
            }
        }
        lines
    }
}

/// Cuts lines to the size of a terminal, and removes characters that would control it.
pub(crate) fn fit(lines: &[String], rows: usize, columns: usize) -> Vec<String> {
    let cut = |line: &String| {
        let mut used = 0;
        let fits = |sign: &char| {
            used += sign.width().unwrap_or_default();
            used <= columns
        };
        printable(line).chars().take_while(fits).collect()
    };
    lines.iter().take(rows).map(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(fit(&["a 店舗を追加".to_owned()], 1, 7), ["a 店舗"]);
        assert_eq!(wrap("店舗を 追加", 10), ["店舗を", "追加"]);
    }

    fn page() -> Page {
        let node =
            |name: &str, health| NodeRow { name: name.to_owned(), health, failing_checks: 0 };
        let row = |vip: &str, owner: Option<&str>, planned: &str, silence| VipRow {
            vip: vip.parse().unwrap(),
            owner: owner.map(str::to_owned),
            planned: Some(planned.to_owned()),
            silence: Duration::from_millis(silence),
            is_silent: owner.is_none(),
        };
        let mut page = Page {
            title: "rendezvip lab".to_owned(),
            verdict: "2 of 3 VIPs are served.".to_owned(),
            nodes: vec![
                node("edge-a", Health::Killed),
                node("edge-b", Health::Up),
                node("edge-c", Health::Up),
            ],
            vips: vec![
                row("10.99.0.100", Some("edge-b"), "edge-a", 12),
                row("fd99::100", Some("edge-c"), "edge-b", 0),
                row("10.99.0.101", None, "edge-a", 140),
            ],
            commits: vec![
                "6d347f8 First report".to_owned(),
                "0a4c3b7 edge-a is \x1b[down".to_owned(),
            ],
            ..Page::default()
        };
        page.event(Duration::from_millis(12_345), "edge-a: kill -9 of the daemon");
        page
    }

    #[test]
    fn page_shows_owners_and_events() {
        insta::assert_snapshot!(page().lines(21, 79).join("\n"), @r"
        rendezvip lab
        status: 2 of 3 VIPs are served.

        > 1 edge-a  0 VIPs   daemon killed
          2 edge-b  1 VIP    up, 1 held back (r resumes)
          3 edge-c  1 VIP    up

          VIP            owner       longest silence since the last action
          10.99.0.100    edge-b      12 ms
          fd99::100      edge-c      none
          10.99.0.101    nobody      140 ms so far

        git log rendezvip/status
          0a4c3b7 edge-a is �[down
          6d347f8 First report

          12.3 s  edge-a: kill -9 of the daemon


        1-9 select  k kill -9  h freeze  c unplug  o power off  d drain  f fail check
        r recover  p commit a pool  ? run status, why and diff against the lab  q quit
        ");
    }

    #[test]
    fn large_cluster_shows_its_trouble() {
        let mut page = page();
        page.vips.splice(..0, vec![page.vips[1].clone(); 500]);
        page.nodes.extend(vec![page.nodes[1].clone(); 13]);
        page.chosen = 15;
        let text = page.lines(24, 79).join("\n");
        for part in ["> 16 edge-b", "10.99.0.101    nobody", "and 498 more", "0a4c3b7", "q quit"] {
            assert!(text.contains(part), "{part}\n{text}");
        }
        for size in 0..30 {
            assert!(page.lines(size, size).len() <= size);
        }
    }
}
