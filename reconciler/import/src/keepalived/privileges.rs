//! Decides which user runs each `vrrp_script`. keepalived usually runs them as root, and the daemon
//! never does. A check keeps its privileges only if the operator asks for that.

use std::time::Duration;

use super::code::Code;
use super::command::Command;
use super::files::Files;
use super::notes::note_hidden;
use super::probe;
use crate::check_unit::{self, CheckUnit};
use crate::draft::{CheckDraft, Draft, Fate, ProbeDraft, ScriptOrigin};
use crate::shell::{hidden_inputs, is_plain_name, starts_service, stops_keepalived};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::CheckName;

/// Commands that give every user the same result.
const HARMLESS: [&str; 16] = [
    "true",
    "false",
    "exit",
    "pidof",
    "pgrep",
    "curl",
    "wget",
    "nc",
    "ping",
    "dig",
    "nslookup",
    "pg_isready",
    "redis-cli",
    "systemctl is-active",
    "systemctl status",
    "systemctl is-failed",
];

/// Commands that an unprivileged user can seldom run.
const PRIVILEGED: [&str; 15] = [
    "sudo",
    "su",
    "runuser",
    "docker",
    "podman",
    "crictl",
    "kill",
    "killall",
    "pkill",
    "iptables",
    "nft",
    "ipvsadm",
    "mount",
    "drbdadm",
    "conntrackd",
];

/// The ends of the names of files that an unprivileged user can seldom open.
const PRIVATE_FILES: [&str; 3] = [".sock", "key", ".cnf"];

/// Moves the `root_checks` into units, and reports each other check that may need one.
pub(crate) fn assign(
    files: &dyn Files,
    root_checks: &[CheckName],
    draft: &mut Draft,
) -> Result<(), Failure> {
    let mut hosts = std::mem::take(&mut draft.hosts);
    for host in hosts.values_mut() {
        for (name, check) in &mut host.checks {
            let Some(origin) = check.script.clone() else { continue };
            let ProbeDraft::Exec(words) = check.probe.clone() else { continue };
            let code = Code::read(files, &words.join(" "), &origin.file);
            if !is_harmless(&words) {
                review_script(name, &code, &origin, draft);
            }
            if root_checks.contains(name) {
                let unit = move_to_unit(name, check, words, origin)?;
                host.check_units.insert(name.clone(), unit);
            } else {
                note_unprivileged(name, &words, &code, &origin, draft);
            }
        }
    }
    draft.hosts = hosts;
    for name in root_checks {
        if !draft.hosts.values().any(|host| host.check_units.contains_key(name)) {
            let message = format!("--root-checks names {name}, which is no imported script");
            let help = "import without the flag: the report names the checks that may need it";
            return Err(Failure::new("RV0650", message, help));
        }
    }
    Ok(())
}

/// Returns the unit for a check, which from now on only reads the unit's result.
fn move_to_unit(
    name: &CheckName,
    check: &mut CheckDraft,
    words: Vec<String>,
    origin: ScriptOrigin,
) -> Result<CheckUnit, Failure> {
    const READ_EVERY: Duration = Duration::from_millis(500);
    if origin.user.as_ref().is_some_and(|user| user.is_empty() || !is_plain_name(user)) {
        let message = format!("{}:{}: the user of {name} is not valid", origin.file, origin.line);
        return Err(Failure::new("RV0650", message, "correct `user` or `script_user`"));
    }
    let command = Command::Program(words).text();
    let mut unit = CheckUnit::new(command, check.interval, check.timeout, check.fall);
    unit.user = origin.user;
    let further_reads = (check.interval * (check.rise - 1)).as_millis() / READ_EVERY.as_millis();
    *check = CheckDraft {
        probe: ProbeDraft::Exec(check_unit::reader(name)),
        interval: READ_EVERY,
        timeout: Duration::from_secs(1),
        fall: 2,
        rise: 1 + further_reads.min(999) as u32,
        script: None,
    };
    Ok(unit)
}

fn note_unprivileged(
    name: &CheckName,
    words: &[String],
    code: &Code,
    origin: &ScriptOrigin,
    draft: &mut Draft,
) {
    let at = (origin.file.as_str(), origin.line);
    let text = words.join(" ");
    note_hidden(&text, at, draft);
    if probe::sends_signal(&text) {
        let message = format!(
            "{name}: `kill -0` fails without root, so this check would always fail; ask for the \
             process in another way, such as `pidof`"
        );
        draft.note(Fate::Lost, at, message);
    }
    if is_harmless(words) {
        return;
    }
    let user = origin.user.as_deref().unwrap_or("root");
    let users = format!("keepalived runs it as {user}, and a node as the user rendezvip");
    if let Some(file) = hidden_inputs(&code.text).into_iter().find(|file| !text.contains(file)) {
        let task = format!(
            "Its script reads {file}, which a node does not see, so the check could pass while \
             the service is down. Import again with --root-checks={name}, or keep that file in \
             /run."
        );
        draft.require(at, format!("Choose the user of the check {name}"), &task);
    } else if let Some(sign) = sign_of_privileges(&code.text) {
        let task = format!(
            "{users}, who may not be able to use {sign}. Import again with --root-checks={name}, \
             or change the check."
        );
        draft.require(at, format!("Choose the user of the check {name}"), &task);
    } else {
        draft.advise(format!(
            "Mind the user of the check {name}: {users}. `doctor` and `init --here` try it. If it \
             needs Docker, restarts a service, writes files or reads private ones, import again \
             with --root-checks={name}."
        ));
    }
}

/// Adds a step for a check that stops keepalived, and advice for one that the import cannot read.
fn review_script(name: &CheckName, code: &Code, origin: &ScriptOrigin, draft: &mut Draft) {
    if stops_keepalived(&code.text) {
        let task = "It stops keepalived, which moves no VIP here. Let it exit with 1 instead.";
        draft.require((&origin.file, origin.line), format!("Edit the check {name}"), task);
    } else if code.is_incomplete {
        draft.advise(format!(
            "Read the script of the check {name}. It must exit with an error while the service is \
             down. Some scripts stop keepalived instead, which moves no VIP here. `doctor` and \
             `init --here` look for that, and so does the import if the script is beside the \
             configuration."
        ));
    }
}

/// The first thing in the code of a check that usually needs privileges.
fn sign_of_privileges(code: &str) -> Option<String> {
    if starts_service(code) {
        return Some("the commands that start a service".to_owned());
    }
    let lines = code.lines().filter(|line| !line.trim_start().starts_with('#'));
    for line in lines {
        for target in line.split('>').skip(1).filter_map(|rest| rest.split_whitespace().next()) {
            let target = target.trim_matches(['"', '\'', ';', ')']);
            // A node has a /tmp of its own, which is enough for a file that the check reads itself.
            let is_scratch = target.starts_with("/tmp/") && code.matches(target).count() > 1;
            if target.starts_with('/') && !target.starts_with("/dev/") && !is_scratch {
                return Some(format!("`{target}`"));
            }
        }
        for word in line.split(|sign: char| sign.is_whitespace() || "'\"`();&|=".contains(sign)) {
            let name = word.rsplit('/').next().unwrap_or(word);
            let is_private = word.starts_with("/etc/init.d/")
                || (word.starts_with('/') && PRIVATE_FILES.iter().any(|end| name.ends_with(end)));
            if is_private || PRIVILEGED.contains(&name) {
                return Some(format!("`{word}`"));
            }
        }
    }
    None
}

/// Whether a check consists of [`HARMLESS`] commands that name no file, such as a key or a socket.
fn is_harmless(words: &[String]) -> bool {
    match words {
        [shell, option, text] if shell.starts_with("/bin/") && option == "-c" => text
            .replace(">&", ">")
            .split(['&', '|', ';', '(', ')', '`', '!'])
            .all(is_harmless_command),
        _ => is_harmless_command(&words.join(" ")),
    }
}

fn is_harmless_command(command: &str) -> bool {
    let mut words =
        command.split_whitespace().filter(|word| !word.starts_with('-') && *word != "/usr/bin/env");
    let Some(path) = words.next() else { return true };
    let program = path.rsplit('/').next().unwrap_or(path);
    let with_verb = format!("{program} {}", words.next().unwrap_or_default());
    // A file may be part of a word, as in `>/var/log/check` or `--key=/etc/key`.
    let mut files =
        command.split([' ', '>', '<', '=', '@', '"', '\'']).filter(|it| it.starts_with('/'));
    (HARMLESS.contains(&program) || HARMLESS.contains(&with_verb.as_str()))
        && files.all(|file| [path, "/usr/bin/env", "/dev/null"].contains(&file))
}
