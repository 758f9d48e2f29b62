//! The operations of an episode, and their text form. docs/internals/random-operations.md explains
//! each line.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

/// One of [`HOSTS`].
pub(crate) type Host = &'static str;

/// The hosts on the segment. The manifests declare some of them as nodes.
pub(crate) const HOSTS: [Host; 4] = ["a", "b", "c", "d"];

/// The cluster with which an episode begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Trio,
    AvailablePair,
    GitPair,
    /// An available pair whose hosts each read their own directory.
    DirectoryPair,
}

/// A change of the manifests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    Set {
        pool: String,
        field: String,
        value: String,
    },
    Unset {
        pool: String,
        field: String,
    },
    Rename {
        pool: String,
        to: String,
    },
    /// Gives the pool a check that fails everywhere, so that its VIPs stop.
    Break {
        pool: String,
    },
    AddVip {
        pool: String,
        vip: IpAddr,
    },
    MoveVip {
        pool: String,
        vip: IpAddr,
    },
    RemoveVip(IpAddr),
    AddNode(Host),
    RemoveNode(Host),
    Cordon(Host, bool),
    Weight(Host, u8),
}

/// A command or a fault on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Hold,
    Pass,
    Undo,
    Drain,
    Resume,
    Stop,
    Start,
    Restart,
    Upgrade,
    Downgrade,
    Kill,
    PowerOff,
    Boot,
    /// Boots with an empty disk and the first files.
    Reinstall,
    /// Boots with the disk from before the first step.
    Restore,
    /// Gives the directory the manifests that must run.
    CopyFiles,
    Pause(Duration),
    Flap(Duration),
    Isolate,
    Rejoin,
    FailCheck,
    PassCheck,
    FlushRuleset,
    // No daemon can repair the remaining faults. They only test the rules.
    ClosePort,
    HideFromObserver,
    LeaveAddress,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Commit(Edit),
    /// Edits the directory of one host.
    Draft(Host, Edit),
    /// Commits the manifests from before the newest commit.
    Revert,
    ForgeDown,
    ForgeUp,
    On(Host, Action),
}

impl Operation {
    /// Whether the manual lets clients notice this operation.
    pub(crate) const fn is_disruptive(&self) -> bool {
        use Action::{FailCheck, Flap, FlushRuleset, Isolate, Kill, Pause, PowerOff, Rejoin};
        let Self::On(_, action) = self else { return false };
        matches!(
            action,
            Kill | PowerOff | Pause(_) | Flap(_) | Isolate | Rejoin | FailCheck | FlushRuleset
        )
    }
}

/// One line of a script.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub line: String,
    pub operation: Operation,
    /// The next step follows without a verdict, while the cluster still reacts to this one.
    pub overlaps_next: bool,
    /// The rules do not learn of this step. Tests of the rules plant their faults this way.
    pub is_secret: bool,
}

#[derive(Debug)]
pub(crate) struct Script {
    pub shape: Shape,
    /// Edits and downgrades that apply before the daemons start.
    pub setup: Vec<Step>,
    pub steps: Vec<Step>,
}

impl Script {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut lines =
            text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let shape = match lines.next() {
            Some("cluster trio") => Shape::Trio,
            Some("cluster available-pair") => Shape::AvailablePair,
            Some("cluster git-pair") => Shape::GitPair,
            Some("cluster directory-pair") => Shape::DirectoryPair,
            _ => return Err("the first line must name a shape, such as `cluster trio`".into()),
        };
        let mut script = Self { shape, setup: Vec::new(), steps: Vec::new() };
        for line in lines {
            match line.strip_prefix("given ") {
                Some(line) => script.setup.push(Step::parse(line)?),
                None => script.steps.push(Step::parse(line)?),
            }
        }
        Ok(script)
    }
}

impl Step {
    pub(crate) fn parse(line: &str) -> Result<Self, String> {
        let bare = line.trim_start_matches("secretly ").trim_end_matches(" &");
        let words: Vec<&str> = bare.split_whitespace().collect();
        Ok(Self {
            line: line.to_owned(),
            operation: parse_operation(&words).map_err(|error| format!("`{line}`: {error}"))?,
            overlaps_next: line.ends_with(" &"),
            is_secret: line.starts_with("secretly "),
        })
    }
}

fn parse_operation(words: &[&str]) -> Result<Operation, String> {
    let edit = match *words {
        ["set", pool, field, ref value @ ..] => {
            Edit::Set { pool: pool.into(), field: field.into(), value: value.join(" ") }
        }
        ["unset", pool, field] => Edit::Unset { pool: pool.into(), field: field.into() },
        ["rename", pool, to] => Edit::Rename { pool: pool.into(), to: to.into() },
        ["break", pool] => Edit::Break { pool: pool.into() },
        ["add-vip", vip, pool] => Edit::AddVip { pool: pool.into(), vip: parse_value(vip)? },
        ["move-vip", vip, pool] => Edit::MoveVip { pool: pool.into(), vip: parse_value(vip)? },
        ["remove-vip", vip] => Edit::RemoveVip(parse_value(vip)?),
        ["add-node", host] => Edit::AddNode(parse_host(host)?),
        ["remove-node", host] => Edit::RemoveNode(parse_host(host)?),
        ["cordon", host] => Edit::Cordon(parse_host(host)?, true),
        ["uncordon", host] => Edit::Cordon(parse_host(host)?, false),
        ["weight", host, weight] => Edit::Weight(parse_host(host)?, parse_value(weight)?),
        ["only", host, ref line @ ..] => {
            let Operation::Commit(edit) = parse_operation(line)? else {
                return Err("`only HOST` needs an edit".into());
            };
            return Ok(Operation::Draft(parse_host(host)?, edit));
        }
        ["revert"] => return Ok(Operation::Revert),
        ["forge-down"] => return Ok(Operation::ForgeDown),
        ["forge-up"] => return Ok(Operation::ForgeUp),
        [verb, host, ref arguments @ ..] => {
            let action = parse_action(verb, arguments)?;
            return Ok(Operation::On(parse_host(host)?, action));
        }
        _ => return Err(UNKNOWN.into()),
    };
    Ok(Operation::Commit(edit))
}

const UNKNOWN: &str = "unknown operation; docs/internals/random-operations.md lists them";

fn parse_action(verb: &str, arguments: &[&str]) -> Result<Action, String> {
    Ok(match (verb, arguments) {
        ("hold", []) => Action::Hold,
        ("pass", []) => Action::Pass,
        ("undo", []) => Action::Undo,
        ("drain", []) => Action::Drain,
        ("resume", []) => Action::Resume,
        ("stop", []) => Action::Stop,
        ("start", []) => Action::Start,
        ("restart", []) => Action::Restart,
        ("upgrade", []) => Action::Upgrade,
        ("downgrade", []) => Action::Downgrade,
        ("kill", []) => Action::Kill,
        ("power-off", []) => Action::PowerOff,
        ("boot", []) => Action::Boot,
        ("reinstall", []) => Action::Reinstall,
        ("restore", []) => Action::Restore,
        ("copy-files", []) => Action::CopyFiles,
        ("pause", [millis, "ms"]) => Action::Pause(Duration::from_millis(parse_value(millis)?)),
        ("flap", [millis, "ms"]) => Action::Flap(Duration::from_millis(parse_value(millis)?)),
        ("isolate", []) => Action::Isolate,
        ("rejoin", []) => Action::Rejoin,
        ("fail-check", []) => Action::FailCheck,
        ("pass-check", []) => Action::PassCheck,
        ("flush-ruleset", []) => Action::FlushRuleset,
        ("close-port", []) => Action::ClosePort,
        ("hide-from-observer", []) => Action::HideFromObserver,
        ("leave-address", []) => Action::LeaveAddress,
        _ => return Err(UNKNOWN.into()),
    })
}

fn parse_host(word: &str) -> Result<Host, String> {
    let host = HOSTS.into_iter().find(|host| *host == word);
    host.ok_or_else(|| format!("`{word}` is not one of the hosts {HOSTS:?}"))
}

fn parse_value<T: FromStr<Err: std::fmt::Display>>(word: &str) -> Result<T, String> {
    word.parse().map_err(|error| format!("`{word}`: {error}"))
}
