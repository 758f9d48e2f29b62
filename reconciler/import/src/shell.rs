//! Commands that an import writes down for a shell, a hook or a check.

/// Folders of the host that the service does not see: `ProtectHome=` and `PrivateTmp=` in its unit.
pub const HIDDEN: [&str; 4] = ["/home/", "/root/", "/tmp/", "/var/tmp/"];

/// A word for a POSIX shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-_./".contains(sign);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Whether a name has only letters, digits, `-`, `_` and `.`.
pub(crate) fn is_plain_name(name: &str) -> bool {
    name.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
}

/// Is the command a program without arguments?
pub fn is_program(command: &str) -> bool {
    command.starts_with('/')
        && !command.contains(|sign: char| sign.is_whitespace() || "'\"$;&|<>()`*?".contains(sign))
}

/// The program of a command, for a report. Arguments and variables may be passwords.
pub(crate) fn without_arguments(command: &str) -> String {
    let mut words = command.split_whitespace();
    let Some(program) = words.next() else { return String::new() };
    if program.contains('=') {
        return "…".to_owned();
    }
    if words.next().is_some() { format!("{program} …") } else { program.to_owned() }
}

/// The files that a command names in folders that the service does not see.
pub fn hidden_files(command: &str) -> Vec<&str> {
    let words = command.split(|sign: char| sign.is_whitespace() || "'\"$;&|<>()`=".contains(sign));
    let mut files: Vec<&str> =
        words.filter(|word| HIDDEN.iter().any(|folder| word.starts_with(folder))).collect();
    files.sort_unstable();
    files.dedup();
    files
}

/// The words of each command in a script, without comments and the directories of paths.
fn commands(script: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(|line| line.split([';', '&', '|'])).map(|command| {
        let words = command.split(|sign: char| sign.is_whitespace() || "'\"`()".contains(sign));
        words.filter_map(|word| word.rsplit('/').next()).collect()
    })
}

/// Whether a script seems to force a failover by stopping keepalived.
pub fn stops_keepalived(script: &str) -> bool {
    commands(script).any(|words| {
        words.iter().any(|word| word.starts_with("keepalived"))
            && words
                .iter()
                .any(|word| ["stop", "restart", "kill", "killall", "pkill"].contains(word))
    })
}

/// Whether a script seems to start a service, which needs root.
pub fn starts_service(script: &str) -> bool {
    commands(script).any(|words| {
        words.iter().any(|word| ["systemctl", "service", "docker"].contains(word))
            && words.iter().any(|word| ["start", "restart"].contains(word))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_keep_their_meaning() {
        assert_eq!(quoted("/etc/a-b.sh"), "/etc/a-b.sh");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted(""), "''");
        assert_eq!(
            hidden_files("test -s /tmp/a || cat '/root/B' /etc/root/c /tmp/a"),
            ["/root/B", "/tmp/a"]
        );
    }
}
