//! Finds checks and hooks that work now, but were written for keepalived and would not act in a
//! fault. The import may have lacked their scripts.

use std::fs::File;
use std::io::Read as _;

use crate::shared::root_scripts;
use rendezvip_agent::doctor::judge::{Finding, State};
use rendezvip_import::shell::{
    branches_for, hidden_inputs, quoted, starts_service, stops_keepalived,
};
use rendezvip_import::units::ImportedUnit;
use rendezvip_manifest::agent_file::AgentFile;
use rendezvip_manifest::check::Probe;

/// Maximum number of bytes that are read of a script.
const MAX_SCRIPT: u64 = 64 * 1024;

/// Notes on the checks of a node configuration. They rest on words in scripts, so they fail nothing.
pub(crate) fn findings(file: &AgentFile) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, check) in &file.checks {
        let Probe::Exec(words) = &check.probe else { continue };
        let unit = installed_unit(&format!("rendezvip-check-{name}.service"));
        let code = code_of(&match &unit {
            Some(unit) => unit.commands.concat(),
            None => words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "),
        });
        if stops_keepalived(&code) {
            let message = format!("the check {name} stops keepalived, which moves no VIP here");
            findings.push(note(message, "let the script exit with 1 instead"));
        }
        if unit.is_none() && starts_service(&code) {
            let message = format!("the check {name} starts a service, which needs root");
            findings.push(note(message, "see \"Checks that need root\" in docs/systemd.md"));
        }
        if unit.is_none()
            && let Some(file) = hidden_inputs(&code).first()
        {
            let message = format!("the check {name} reads {file}, which the daemon does not see");
            findings.push(note(message, "keep that file in /run"));
        }
    }
    for (name, _, unit) in root_scripts::installed_units() {
        let restarts = |command: &String| {
            branches_for(&code_of(command), "FAULT").is_some_and(|code| starts_service(&code))
        };
        if name.starts_with("rendezvip-hooks-") && unit.commands.iter().any(restarts) {
            let message =
                format!("a script of {name} starts a service for FAULT, which it never gets");
            findings.push(note(message, "give that service `Restart=always`"));
        }
    }
    findings
}

fn note(message: String, help: &str) -> Finding {
    let help = Some(help.to_owned());
    Finding { check: "scripts".to_owned(), state: State::Note, code: None, message, help }
}

fn installed_unit(name: &str) -> Option<ImportedUnit> {
    ImportedUnit::parse(name, &root_scripts::installed_text(name)?)
}

/// A command, followed by the scripts that it runs.
fn code_of(command: &str) -> String {
    let mut code = command.to_owned();
    for path in root_scripts::scripts(command).iter().filter(|path| path.is_file()) {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_SCRIPT).read_to_end(&mut bytes));
        let is_binary = bytes.contains(&0);
        if read.is_ok() && !is_binary {
            code.push('\n');
            code += &String::from_utf8_lossy(&bytes);
        }
    }
    code
}
