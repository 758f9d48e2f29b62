//! Commands that an import writes down for a shell, a hook or a check.

/// Folders of the host that the service does not see: `ProtectHome=` and `PrivateTmp=` in its unit.
pub(crate) const HIDDEN: [&str; 4] = ["/home/", "/root/", "/tmp/", "/var/tmp/"];

/// A word for a POSIX shell.
pub fn quoted(text: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(text);
    quoted.expect("only NUL could fail").into_owned()
}

/// Whether a name has only letters, digits, `-`, `_` and `.`.
pub(crate) fn is_plain_name(name: &str) -> bool {
    name.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
}

/// Is the command a program without arguments?
pub(crate) fn is_program(command: &str) -> bool {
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
pub(crate) fn hidden_files(command: &str) -> Vec<&str> {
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

/// Whether a script seems to give one of these orders for a service, which needs root.
fn controls_service(script: &str, orders: &[&str]) -> bool {
    let is_manager = |word: &&str| ["systemctl", "service", "rc-service", "docker"].contains(word);
    commands(&script.replace("/etc/init.d/", "service "))
        .any(|words| words.iter().any(is_manager) && words.iter().any(|word| orders.contains(word)))
}

/// Whether a script seems to start a service.
pub fn starts_service(script: &str) -> bool {
    controls_service(script, &["start", "restart", "reload-or-restart"])
}

/// Whether a script seems to stop a service.
pub(crate) fn stops_service(script: &str) -> bool {
    controls_service(script, &["stop"])
}

/// The commands that a `notify` script runs for a state, such as `FAULT`: each branch of a `case`
/// or an `if` that names it. `None` if the script has no such branch.
pub fn branches_for(script: &str, state: &str) -> Option<String> {
    let lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut found: Option<String> = None;
    // The number of `if`s that are open in the branch; `None` outside of one.
    let mut depth: Option<usize> = None;
    for line in lines.flat_map(|line| line.split_inclusive(";;")) {
        let words = || line.split(|sign: char| !sign.is_ascii_alphanumeric());
        let first = words().find(|word| !word.is_empty()).unwrap_or_default();
        if depth == Some(0) && ["elif", "else", "fi", "esac"].contains(&first) {
            depth = None;
        }
        let test = match line.split_once(')') {
            Some((pattern, _)) if !pattern.contains("$(") => pattern,
            _ if ["if", "elif"].contains(&first) => line,
            _ => "",
        };
        let names_state = |word: &str| word.eq_ignore_ascii_case(state);
        if depth.is_none() && test.split(|it: char| !it.is_ascii_alphanumeric()).any(names_state) {
            depth = Some(0);
        } else if let Some(depth) = &mut depth {
            *depth += words().filter(|word| *word == "if").count();
            *depth = depth.saturating_sub(words().filter(|word| *word == "fi").count());
        }
        if depth.is_some() {
            found.get_or_insert_default().extend([line, "\n"]);
        }
        if line.ends_with(";;") {
            depth = None;
        }
    }
    found
}

/// The files that a script reads in directories that the service does not see. Its own temporary
/// files do not count.
pub fn hidden_inputs(script: &str) -> Vec<&str> {
    let lines = || script.lines().filter(|line| !line.trim_start().starts_with('#'));
    let is_output = |file: &str| {
        // The options of curl and wget may be bundled, as in `-so`.
        let orders = [">", "> ", "o ", "O ", "output ", "touch ", "mktemp "];
        orders.iter().any(|order| lines().any(|line| line.contains(&format!("{order}{file}"))))
    };
    let mut files: Vec<&str> = lines().flat_map(hidden_files).collect();
    files.retain(|file| !is_output(file) && !file.ends_with("XX") && !file.ends_with('/'));
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_branch_is_found() {
        let restarts = |script: &str| branches_for(script, "FAULT").map(|it| starts_service(&it));
        for (script, wanted) in [
            ("case $3 in\n\"FAULT\")\n systemctl restart a\n ;;\nesac", Some(true)),
            ("case $3 in MASTER) : ;; BACKUP|FAULT) /etc/init.d/a start ;; esac", Some(true)),
            ("case $3 in FAULT) logger x ;; MASTER) service a start ;; esac", Some(false)),
            ("if [ $3 = FAULT ]; then\n if x; then\n y\n fi\n service a start\nfi", Some(true)),
            ("if [ $3 = fault ]; then\n logger x\nelse\n service a start\nfi", Some(false)),
            ("# FAULT) is missing\nsystemctl start a", None),
        ] {
            assert_eq!(restarts(script), wanted, "{script}");
        }
    }

    #[test]
    fn own_temporary_files_are_no_inputs() {
        let script = "# /tmp/a\ncurl -o /tmp/b x\ngrep ok /tmp/b $(mktemp /tmp/c.XXXX) /tmp/state";
        assert_eq!(hidden_inputs(script), ["/tmp/state"]);
    }

    #[test]
    fn words_keep_their_meaning() {
        assert_eq!(quoted("/etc/a-b.sh"), "/etc/a-b.sh");
        assert_eq!(quoted("it's"), r#""it's""#);
        assert_eq!(quoted(""), "''");
        assert_eq!(
            hidden_files("test -s /tmp/a || cat '/root/B' /etc/root/c /tmp/a"),
            ["/root/B", "/tmp/a"]
        );
    }
}
