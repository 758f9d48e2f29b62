//! Checks that only root can change the scripts that a hook runs as root.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use nix::unistd::User;

use rendezvip_import::units::ImportedUnit;

/// The remedy for each [`exposure`].
pub const REMEDY: &str = "give that path to root and run `chmod go-w` on it, move the script, or \
                          add `User=` to the unit";

/// PATH of a service (systemd.exec(5)).
const PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// Commands that run a file even if it is not executable, without their version numbers.
const INTERPRETERS: [&str; 11] =
    ["sh", "bash", "dash", "ksh", "zsh", "source", "python", "perl", "ruby", "php", "node"];
/// The kernel follows at most this many links (path_resolution(7)).
const MAX_LINKS: usize = 40;

/// Says how another user could become root through a unit.
pub fn exposure(name: &str, unit: &ImportedUnit) -> Option<String> {
    if let Some(user) = &unit.user
        && User::from_name(user).is_ok_and(|it| it.is_some_and(|user| !user.uid.is_root()))
    {
        return None;
    }
    let mut files: Vec<PathBuf> = unit.commands.iter().flat_map(|it| scripts(it)).collect();
    let interpreters: Vec<PathBuf> = files.iter().filter_map(|it| interpreter_of(it)).collect();
    files.extend(interpreters);
    files.iter().find_map(|file| {
        let cause = check_path(file).err()?;
        Some(format!("{name} runs {} as root, but {cause}", file.display()))
    })
}

/// The files that a command runs: its first word, an interpreter's script, and executable arguments.
pub fn scripts(command: &str) -> Vec<PathBuf> {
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
fn check_path(path: &Path) -> Result<(), String> {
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
                return Err(format!("{} is a loop of links", reached.display()));
            }
            reached.pop();
            rest = target.join(rest);
            continue;
        }
        let Ok(found) = fs::metadata(&reached) else { return Ok(()) };
        if found.uid() != 0 {
            return Err(format!("{} belongs to user {}", reached.display(), found.uid()));
        }
        // The group's bits also show the write permissions of an access control list.
        if found.mode() & 0o022 != 0 {
            return Err(format!("other users can write to {}", reached.display()));
        }
    }
}
