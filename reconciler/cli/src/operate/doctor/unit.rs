//! Asks systemd whether the daemon's unit can start, and whether hooks of root are sound.

use std::process::{Command, Stdio};

use crate::shared::root_scripts::{self, Exposure};
use crate::workstation::init::here::bare::{self, PACKAGED_BINARY};
use rendezvip_agent::doctor::Refusal;
use rendezvip_agent::doctor::judge::{Finding, State};
use rendezvip_import::command_file;

/// The problem of the unit. A host without systemd has none.
pub(super) fn finding() -> Option<Finding> {
    let output = Command::new("systemctl")
        .args(["show", "--property=LoadState,SubState", "rendezvip.service"])
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let (message, help) = problem(&String::from_utf8_lossy(&output.stdout))?;
    let refusal = Refusal {
        code: "RV0342".to_owned(),
        message: format!("rendezvip.service {message}"),
        help: Some(help.to_owned()),
    };
    Some(Finding::refused("unit", refusal))
}

/// The problem of a host whose package has no effect, because other units hide its own.
pub(super) fn hidden_package() -> Option<Finding> {
    if !bare::has_package() || !(bare::is_installed() || bare::has_archive()) {
        return None;
    }
    let refusal = Refusal {
        code: "RV0342".to_owned(),
        message: format!("the service runs {}, although the package is installed", bare::BINARY),
        help: Some(format!("run `{PACKAGED_BINARY} init --here --update`")),
    };
    Some(Finding::refused("unit", refusal))
}

/// A note for a daemon that has not restarted since an upgrade (proc_pid_exe(5)).
pub(super) fn replaced_binary(daemon: u32) -> Option<Finding> {
    let binary = std::fs::read_link(format!("/proc/{daemon}/exe")).ok()?;
    let path = binary.to_str()?.strip_suffix(" (deleted)")?;
    Some(Finding {
        check: "daemon".to_owned(),
        state: State::Note,
        code: None,
        message: format!("{path} was replaced after the daemon started"),
        help: Some("run `systemctl restart rendezvip`, on one node at a time".to_owned()),
    })
}

/// A finding for each unit with hooks of root whose last start had a failing command. Such a unit
/// ignores the exit status, or it would run the backup's commands on the owner.
pub(super) fn failed_hooks() -> Vec<Finding> {
    let output = Command::new("systemctl")
        .args(["show", "--property=Id,ExecStart", "rendezvip-hooks-*.service"])
        .arg("rendezvip-backup-*.service")
        .stdin(Stdio::null())
        .output();
    let Ok(output) = output else { return Vec::new() };
    let mut findings = Vec::new();
    for properties in String::from_utf8_lossy(&output.stdout).split("\n\n") {
        let mut statuses = properties.lines().filter_map(|line| line.rsplit_once(" ; status="));
        if statuses.any(|(_, status)| !status.starts_with('0'))
            && let Some(unit) = properties.lines().find_map(|line| line.strip_prefix("Id="))
        {
            let refusal = Refusal {
                code: "RV0342".to_owned(),
                message: format!("a command of {unit} has failed"),
                help: Some(format!("`journalctl -eu {unit}` has its output")),
            };
            findings.push(Finding::refused("unit", refusal));
        }
    }
    findings
}

/// Imported units that the operator has installed without their commands.
pub(super) fn incomplete_units() -> Vec<Finding> {
    let mut findings = Vec::new();
    for unit in root_scripts::units_without_commands() {
        let path = command_file::path(&unit);
        let refusal = Refusal {
            code: "RV0342".to_owned(),
            message: format!("{unit} cannot start without {}", path.display()),
            help: Some("copy that file from the import's hosts/, with mode 0600".to_owned()),
        };
        findings.push(Finding::refused("unit", refusal));
    }
    findings
}

/// Imported hooks whose scripts another user can change. They are notes, because they must not
/// stop the playbook that brings their fix.
pub(super) fn exposed_hooks() -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, _, unit) in root_scripts::installed_units() {
        if let Some(Exposure { message, help }) = root_scripts::exposure(&name, &unit) {
            let help = Some(help);
            let check = "hooks".to_owned();
            findings.push(Finding { check, state: State::Note, code: None, message, help });
        }
    }
    findings
}

/// The problem and its remedy, for the output of `systemctl show`.
fn problem(properties: &str) -> Option<(&'static str, &'static str)> {
    properties.lines().find_map(|line| match line {
        "LoadState=masked" => Some(("is masked", "run `systemctl unmask rendezvip`")),
        "LoadState=bad-setting" | "LoadState=error" => {
            Some(("has an invalid setting", "`systemd-analyze verify rendezvip.service` names it"))
        }
        "SubState=failed" | "SubState=auto-restart" => Some((
            "has failed",
            "`journalctl -eu rendezvip` has the reason; then run `systemctl restart rendezvip`",
        )),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_unit_is_no_problem() {
        assert!(problem("").is_none());
        assert!(problem("LoadState=not-found\nSubState=dead\n").is_none());
        assert!(problem("LoadState=loaded\nSubState=dead\n").is_none());
        assert!(problem("LoadState=loaded\nSubState=auto-restart\n").is_some());
    }
}
