//! The systemd unit that runs a check with privileges, and the command with which the daemon reads
//! its result. The daemon can neither start the check nor pass anything to it.

use std::time::Duration;

use crate::unit_syntax::{escaped, unescaped};
use rendezvip_types::name::CheckName;

/// After each success, the file `passes` has the uptime until which that result counts. The
/// command is in no argument, where `pgrep -f` would find it.
const LOOP: &str = r#"ExecStart=/bin/sh -c '\
    result=$$RUNTIME_DIRECTORY/passes failures=0; \
    while :; do \
        sleep $$CHECK_INTERVAL & \
        if printf %%s "$$CHECK" | timeout -k 1 $$CHECK_TIMEOUT /bin/sh >/dev/null; then \
            failures=0; IFS=. read now rest </proc/uptime; \
            echo $$((now + CHECK_VALID)) >$$result.new && mv $$result.new $$result; \
        elif [ $$((failures += 1)) -ge $$CHECK_FALL ]; then rm -f $$result; fi; \
        wait; \
    done'"#;

/// A check that systemd repeats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckUnit {
    /// The shell command.
    pub command: String,
    /// The user, if keepalived's configuration names one.
    pub user: Option<String>,
    /// The variables for the times of the loop.
    timing: String,
}

impl CheckUnit {
    /// A check that fails after `fall` failed runs, or after the time that these could take.
    pub(crate) fn new(command: String, interval: Duration, timeout: Duration, fall: u32) -> Self {
        // The uptime is read in whole seconds, and a busy host starts a run late.
        let valid = (interval.max(timeout) * fall + timeout).as_secs() + 2;
        let timing = format!(
            "CHECK_INTERVAL={} CHECK_TIMEOUT={} CHECK_FALL={fall} CHECK_VALID={valid}",
            interval.as_secs_f64(),
            timeout.as_secs_f64()
        );
        Self { command, user: None, timing }
    }

    /// The name and the text of the unit.
    pub(crate) fn file(&self, name: &CheckName) -> (String, String) {
        let user = self.user.as_ref().map_or_else(String::new, |user| format!("User={user}\n"));
        let text = format!(
            "[Unit]\nDescription=Check {name} of rendezvip\nBefore=rendezvip.service\n\
             StopWhenUnneeded=yes\n\n[Service]\n{user}Environment=\"CHECK={}\"\nEnvironment={}\n\
             RuntimeDirectory=rendezvip-check-{name}\nRestart=always\nKillMode=process\n{LOOP}\n\n\
             [Install]\nWantedBy=rendezvip.service\n",
            escaped(&self.command),
            self.timing
        );
        (format!("rendezvip-check-{name}.service"), text)
    }

    /// Reads the text of [`Self::file`] without `User=`. The command and the numbers may be edited.
    pub(crate) fn parse(name: &CheckName, text: &str) -> Option<Self> {
        let mut values = text.lines().filter_map(|line| line.strip_prefix("Environment="));
        let command = unescaped(values.next()?.strip_prefix("\"CHECK=")?.strip_suffix('"')?)?;
        let timing = values.next()?.to_owned();
        let keys = timing.replace(|sign: char| sign.is_ascii_digit() || sign == '.', "");
        if keys != "CHECK_INTERVAL= CHECK_TIMEOUT= CHECK_FALL= CHECK_VALID=" {
            return None;
        }
        let unit = Self { command, user: None, timing };
        let (_, expected) = unit.file(name);
        (expected == text).then_some(unit)
    }
}

/// The `exec` of the daemon's check. It fails if the unit's result is missing or stale.
pub(crate) fn reader(name: &CheckName) -> Vec<String> {
    let script = format!(
        "read until </run/rendezvip-check-{name}/passes && IFS=. read now rest </proc/uptime && \
         test $now -le $until"
    );
    vec!["/bin/sh".to_owned(), "-c".to_owned(), script]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `echo` of Debian's shell would turn `\b` into a backspace.
    #[test]
    fn command_keeps_its_backslashes() {
        let (_, rest) = LOOP.split_once("if ").unwrap();
        let (run, _) = rest.split_once("; then").unwrap();
        let status = std::process::Command::new("/bin/sh")
            .args(["-c", &run.replace("$$", "$").replace("%%", "%")])
            .envs([("CHECK", r"echo is up | grep '\bup'"), ("CHECK_TIMEOUT", "60")])
            .status();
        assert!(status.unwrap().success());
    }
}
