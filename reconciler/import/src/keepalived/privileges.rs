//! Decides which user runs each `vrrp_script`. keepalived usually runs them as root, and the daemon
//! never does. A check keeps its privileges only if the operator asks for that.

use std::path::Path;
use std::time::Duration;

use super::command::Command;
use super::files::{self, Files};
use super::notes::note_hidden;
use super::probe;
use crate::check_unit::{self, CheckUnit};
use crate::draft::{CheckDraft, Draft, Fate, ProbeDraft, ScriptOrigin};
use crate::shell::{is_plain_name, stops_keepalived};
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

/// Moves the `root_checks` into units, and adds a step for each other check that may need one.
pub fn assign(
    files: &dyn Files,
    root_checks: &[CheckName],
    draft: &mut Draft,
) -> Result<(), Failure> {
    let mut hosts = std::mem::take(&mut draft.hosts);
    for host in hosts.values_mut() {
        for (name, check) in &mut host.checks {
            let Some(origin) = check.script.clone() else { continue };
            let ProbeDraft::Exec(words) = check.probe.clone() else { continue };
            if !is_harmless(&words) {
                review_script(files, name, &words, &origin, draft);
            }
            if root_checks.contains(name) {
                let unit = move_to_unit(name, check, words, origin)?;
                host.check_units.insert(name.clone(), unit);
            } else {
                note_unprivileged(name, &words, &origin, draft);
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

fn note_unprivileged(name: &CheckName, words: &[String], origin: &ScriptOrigin, draft: &mut Draft) {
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
    if !is_harmless(words) {
        let user = origin.user.as_deref().unwrap_or("root");
        let task = format!(
            "keepalived runs it as {user}, and a node as the user rendezvip. If it needs Docker, \
             restarts a service, writes files or reads private ones, import again with \
             --root-checks={name}."
        );
        draft.require(at, format!("Choose the user of the check {name}"), &task);
    }
}

/// Adds a step unless the check is known to leave keepalived alone.
fn review_script(
    files: &dyn Files,
    name: &CheckName,
    words: &[String],
    origin: &ScriptOrigin,
    draft: &mut Draft,
) {
    let at = (origin.file.as_str(), origin.line);
    let home = Path::new(&origin.file).parent().unwrap_or(Path::new(""));
    let command = words.join(" ");
    let mut stops = stops_keepalived(&command);
    let mut is_unread = false;
    let arguments = command.split_whitespace().enumerate();
    for (_, path) in arguments.filter(|(index, word)| is_own_script(word, *index == 0)) {
        let mut copies = files::beside(files, home, Path::new(path));
        copies.push(path.into());
        match files.read(&copies[0]) {
            Ok(script) => stops |= stops_keepalived(&script),
            Err(_) => is_unread = true,
        }
    }
    if stops {
        let task = "It stops keepalived, which moves no VIP here. Let it exit with 1 instead.";
        draft.require(at, format!("Edit the check {name}"), task);
    } else if is_unread {
        let task = "It must exit with an error while the service is down. Some scripts stop \
                    keepalived instead, which moves no VIP here. The import looks for that if the \
                    script is beside the configuration.";
        draft.require(at, format!("Read the script of the check {name}"), task);
    }
}

/// Whether a word of a command names a script that somebody wrote for this host.
fn is_own_script(word: &str, is_program: bool) -> bool {
    let is_packaged =
        ["/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/"].iter().any(|it| word.starts_with(it));
    word.starts_with('/') && (word.ends_with(".sh") || (is_program && !is_packaged))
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
