//! Checks that only root can change the scripts that a hook runs as root.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use nix::unistd::User;

use rendezvip_agent::api::backup_scripts::UNITS;
use rendezvip_import::command_file;
use rendezvip_import::shell::quoted;
use rendezvip_import::units::ImportedUnit;

/// The recommended directory for scripts of root.
const SCRIPTS: &str = "/usr/local/sbin";
/// PATH of a service (systemd.exec(5)).
const PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// Commands that run a file even if it is not executable, without their version numbers.
const INTERPRETERS: [&str; 11] =
    ["sh", "bash", "dash", "ksh", "zsh", "source", "python", "perl", "ruby", "php", "node"];
/// The kernel follows at most this many links (path_resolution(7)).
const MAX_LINKS: usize = 40;

/// A way for another user to become root, and its remedy.
pub(crate) struct Exposure {
    pub message: String,
    pub help: String,
}

/// The text of a unit on this host, with the commands from its private file.
pub(crate) fn installed_text(name: &str) -> Option<String> {
    let text = fs::read_to_string(Path::new(UNITS).join(name)).ok()?;
    let commands = fs::read_to_string(command_file::path(name)).ok();
    Some(command_file::join(name, &text, commands.as_deref()))
}

fn unit_names() -> impl Iterator<Item = String> {
    let entries = fs::read_dir(UNITS).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
}

/// The imported units on this host that cannot start, because their file of commands is missing.
pub(crate) fn units_without_commands() -> Vec<String> {
    let lacks_commands = |name: &String| {
        installed_text(name).is_some_and(|text| command_file::is_needed(name, &text))
            && command_file::path(name).try_exists().is_ok_and(|exists| !exists)
    };
    unit_names().filter(lacks_commands).collect()
}

/// The name, the text and the content of each imported unit on this host.
pub(crate) fn installed_units() -> Vec<(String, String, ImportedUnit)> {
    let mut units = Vec::new();
    for name in unit_names() {
        if let Some(text) = installed_text(&name)
            && let Some(unit) = ImportedUnit::parse(&name, &text)
        {
            units.push((name, text, unit));
        }
    }
    units
}

/// Says how another user could become root through a unit.
pub(crate) fn exposure(name: &str, unit: &ImportedUnit) -> Option<Exposure> {
    if let Some(user) = &unit.user
        && User::from_name(user).is_ok_and(|it| it.is_some_and(|user| !user.uid.is_root()))
    {
        return None;
    }
    let mut files: Vec<PathBuf> = unit.commands.iter().flat_map(|it| scripts(it)).collect();
    let interpreters: Vec<PathBuf> = files.iter().filter_map(|it| interpreter_of(it)).collect();
    files.extend(interpreters);
    files.extend(Some(command_file::path(name)).filter(|path| path.exists()));
    files.iter().find_map(|file| {
        let (culprit, cause) = check_path(file).err()?;
        Some(Exposure {
            message: format!("{name} runs {} as root, but {cause}", file.display()),
            help: format!("{}; or add `User=` to the unit", remedy(file, &culprit)),
        })
    })
}

/// A directory such as /tmp or a home must keep its permissions, so the script has to leave it.
fn remedy(script: &Path, culprit: &Path) -> String {
    if culprit.is_file() || PATH.iter().any(|directory| Path::new(directory).starts_with(culprit)) {
        let path = quoted(&culprit.to_string_lossy());
        return format!("run `chown root {path}` and `chmod go-w {path}`");
    }
    let script = quoted(&script.to_string_lossy());
    format!("copy it with `sudo install {script} {SCRIPTS}/`, and name the copy in the unit")
}

/// The files that a command runs: its first word, an interpreter's script, and executable arguments.
pub(crate) fn scripts(command: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut is_code = true;
    let mut is_inline = false;
    for word in words(command) {
        if word.starts_with('-') {
            is_inline = is_code && !word.starts_with("--") && word.ends_with('c');
            continue;
        }
        if std::mem::take(&mut is_inline) {
            files.extend(word.split([';', '&', '|', '\n']).flat_map(scripts));
            is_code = false;
            continue;
        }
        // A service starts in the root directory.
        let path = Path::new("/").join(&word);
        if is_code && !word.contains('/') {
            files.extend(candidates(&word));
        } else if is_code
            || fs::metadata(&path).is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0)
        {
            files.push(path);
        }
        let name = word.rsplit('/').next().unwrap_or_default();
        let name = name.trim_end_matches(|sign: char| sign.is_ascii_digit() || sign == '.');
        is_code = word == "." || INTERPRETERS.contains(&name);
    }
    files
}

/// The places where the shell looks for a command, up to the one that has it.
fn candidates(name: &str) -> Vec<PathBuf> {
    let mut paths = PATH.map(|directory| Path::new(directory).join(name)).to_vec();
    if let Some(found) = paths.iter().position(|path| path.exists()) {
        paths.truncate(found + 1);
    }
    paths
}

/// Splits a command at unquoted spaces, and removes the quotes.
fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut signs = command.chars();
    while let Some(sign) = signs.next() {
        match (quote, sign) {
            (Some(open), _) if open == sign => quote = None,
            (None, '\'' | '"') => quote = Some(sign),
            (None, '\\') => word.extend(signs.next()),
            (None, ' ' | '\t' | ';') => words.push(std::mem::take(&mut word)),
            _ => word.push(sign),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

/// The binary in the `#!` line of a script.
fn interpreter_of(script: &Path) -> Option<PathBuf> {
    if !script.is_file() {
        return None;
    }
    let mut start = Vec::new();
    fs::File::open(script).ok()?.take(256).read_to_end(&mut start).ok()?;
    let line = String::from_utf8_lossy(start.strip_prefix(b"#!")?);
    Some(Path::new("/").join(line.split_whitespace().next()?))
}

/// Checks each directory on the way to a file, also behind links. A missing file is safe if only
/// root can create it. A sticky directory is not safe, because a boot may empty it.
/// The error has the first unsafe path, and its fault.
fn check_path(path: &Path) -> Result<(), (PathBuf, String)> {
    let mut reached = PathBuf::new();
    let mut rest = path.to_owned();
    let mut links = 0;
    loop {
        let mut parts = rest.components();
        match parts.next() {
            None => return Ok(()),
            Some(Component::ParentDir) => _ = reached.pop(),
            Some(part) => reached.push(part),
        }
        rest = parts.as_path().to_owned();
        if let Ok(target) = fs::read_link(&reached) {
            links += 1;
            if links > MAX_LINKS {
                let cause = format!("{} is a loop of links", reached.display());
                return Err((reached, cause));
            }
            reached.pop();
            rest = target.join(rest);
            continue;
        }
        let Ok(found) = fs::metadata(&reached) else { return Ok(()) };
        if found.uid() != 0 {
            let cause = format!("{} belongs to user {}", reached.display(), found.uid());
            return Err((reached, cause));
        }
        // The group's bits also show the write permissions of an access control list.
        if found.mode() & 0o022 != 0 {
            let cause = format!("other users can write to {}", reached.display());
            return Err((reached, cause));
        }
    }
}
