//! Keeps the arguments of commands out of systemd units, because they may be passwords.
//!
//! `systemctl show` prints a unit to every user, whatever the file's mode. Of an `EnvironmentFile=`
//! it prints only the path, and systemd reads that file as root, also for a unit with `User=`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::shell::is_program;
use crate::unit_syntax::{escaped, unescaped};
use crate::units::{command_of, shell_call};

const HEADER: &str = "# The commands of the unit with the same name. Only root may read them.\n";

/// The name of the file with the commands of a unit.
pub fn name(unit: &str) -> String {
    format!("{}.env", unit.trim_end_matches(".service"))
}

/// The path of that file on a host.
pub fn path(unit: &str) -> PathBuf {
    Path::new("/etc/rendezvip").join(name(unit))
}

/// Whether a unit needs its file of commands.
pub fn is_needed(unit: &str, text: &str) -> bool {
    text.contains(&setting(unit))
}

/// Returns the text of a unit without arguments, and the file with its commands if it needs one.
pub fn split(unit: &str, text: &str) -> (String, Option<String>) {
    let mut commands: Vec<String> = text.lines().filter_map(command_in).collect();
    commands.retain(|command| !is_program(command));
    if commands.is_empty() {
        return (text.to_owned(), None);
    }
    let mut file = HEADER.to_owned();
    for (number, command) in (1..).zip(&commands) {
        let value = command.replace('\\', r"\\").replace('"', "\\\"");
        let _ = writeln!(file, "COMMAND_{number}=\"{value}\"");
    }
    let public = replace_commands(text, &commands, &references(commands.len()));
    (public.replacen("[Service]\n", &format!("[Service]\n{}", setting(unit)), 1), Some(file))
}

/// Reverses [`split`]. Returns the unit's text unchanged if the file is missing or has other lines.
pub fn join(unit: &str, text: &str, file: Option<&str>) -> String {
    let Some(commands) = file.and_then(read) else { return text.to_owned() };
    let text = text.replacen(&setting(unit), "", 1);
    replace_commands(&text, &references(commands.len()), &commands)
}

fn setting(unit: &str) -> String {
    format!("EnvironmentFile={}\n", path(unit).display())
}

/// The shell commands that run each variable. The programs inherit none of the variables.
fn references(count: usize) -> Vec<String> {
    let variables: Vec<String> = (1..=count).map(|number| format!("COMMAND_{number}")).collect();
    let all = variables.join(" ");
    variables.iter().map(|variable| format!("eval \"unset {all}; ${{{variable}:?}}\"")).collect()
}

/// The shell command in a line of a hook's or a check's unit.
fn command_in(line: &str) -> Option<String> {
    match line.strip_prefix("Environment=\"CHECK=") {
        Some(value) => unescaped(value.strip_suffix('"')?),
        None => command_of(line),
    }
}

/// Replaces the commands `old`, in their order, with the commands `new`.
fn replace_commands(text: &str, old: &[String], new: &[String]) -> String {
    let mut pairs = old.iter().zip(new).peekable();
    let mut result = String::new();
    for line in text.split_terminator('\n') {
        let command = command_in(line);
        match pairs.next_if(|(old, _)| command.as_ref() == Some(old)) {
            None => result += line,
            Some((_, new)) if line.starts_with("Environment=") => {
                result += &format!("Environment=\"CHECK={}\"", escaped(new));
            }
            Some((_, new)) => {
                let start = line.split_once("/bin/sh -c \"").map_or(line, |(start, _)| start);
                result += &format!("{start}{}", shell_call(new));
            }
        }
        result.push('\n');
    }
    result
}

fn read(file: &str) -> Option<Vec<String>> {
    let mut rest = file.strip_prefix(HEADER)?;
    let mut commands = Vec::new();
    while !rest.is_empty() {
        let mut signs = rest.strip_prefix(&format!("COMMAND_{}=\"", commands.len() + 1))?.chars();
        let mut command = String::new();
        loop {
            match signs.next()? {
                '"' => break,
                '\\' => command.push(signs.next().filter(|sign| matches!(sign, '"' | '\\'))?),
                sign => command.push(sign),
            }
        }
        commands.push(command);
        rest = signs.as_str().trim_start_matches('\n');
    }
    Some(commands)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::check_unit::CheckUnit;
    use crate::units::{ExitCode, ImportedUnit, RoleCommands};

    const COMMAND: &str = "/opt/role -p 'SECRET \"$1\" %n \\\nUser=x'";

    fn units() -> Vec<(String, String)> {
        let roles = RoleCommands {
            primary: vec!["/opt/up".to_owned(), COMMAND.to_owned(), COMMAND.to_owned()],
            backup: vec![COMMAND.to_owned()],
            standby: vec![COMMAND.to_owned()],
            has_check: false,
        };
        let pool = "db".parse().unwrap();
        let second = Duration::from_secs(1);
        let check = CheckUnit::new(COMMAND.to_owned(), second, second, 1);
        let mut units = roles.script_units(&pool, ExitCode::Counts);
        units.extend(roles.conntrackd_units(&pool));
        units.push(check.file(&"alive".parse().unwrap()));
        units
    }

    #[test]
    fn units_lose_only_their_arguments() {
        for (name, text) in units() {
            let (public, file) = split(&name, &text);
            assert!(!public.contains("SECRET") && is_needed(&name, &public), "{public}");
            assert_eq!(join(&name, &public, file.as_deref()), text);
        }
    }

    /// `init` would otherwise accept a unit whose commands nobody has seen.
    #[test]
    fn other_variables_are_refused() {
        for (name, text) in units() {
            let (public, file) = split(&name, &text);
            for file in [None, file.map(|file| file + "PATH=/tmp\n")] {
                let joined = join(&name, &public, file.as_deref());
                assert_eq!(ImportedUnit::parse(&name, &joined), None);
            }
        }
    }

    #[test]
    fn programs_inherit_no_command() {
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", &references(2)[1]]);
        shell.envs([("COMMAND_1", "SECRET"), ("COMMAND_2", "echo 'a  b'; env")]);
        let output = String::from_utf8(shell.output().unwrap().stdout).unwrap();
        assert!(output.starts_with("a  b\n") && !output.contains("COMMAND_1"), "{output}");
    }
}
