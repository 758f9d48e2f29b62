//! Asks systemd whether the daemon's unit can start, and whether hooks of root are sound.

use std::process::{Command, Stdio};

use crate::root_scripts;
use rendezvip_agent::doctor::Refusal;
use rendezvip_agent::doctor::judge::{Finding, State};
use rendezvip_import::units::ImportedUnit;

/// The problem of the unit. A host without systemd has none.
pub fn finding() -> Option<Finding> {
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

/// A finding for each unit with hooks of root whose last start had a failing command. Such a unit
/// ignores the exit status, or it would run the backup's commands on the owner.
pub fn failed_hooks() -> Vec<Finding> {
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

/// Imported hooks whose scripts another user can change. They are notes, because they must not
/// stop the playbook that brings their fix.
pub fn exposed_hooks() -> Vec<Finding> {
    let mut findings = Vec::new();
    for entry in std::fs::read_dir("/etc/systemd/system").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Ok(text) = std::fs::read_to_string(entry.path())
            && let Some(unit) = ImportedUnit::parse(&name, &text)
            && let Some(message) = root_scripts::exposure(&name, &unit)
        {
            let help = Some(root_scripts::REMEDY.to_owned());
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
