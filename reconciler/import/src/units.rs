//! The systemd units that run keepalived's scripts as root, which the daemon cannot do. They follow
//! the recipes in docs/systemd.md.

use crate::check_unit::CheckUnit;
use crate::delay_unit;
use crate::release_0_7;
use crate::shell::is_plain_name;
use crate::unit_syntax::{escaped, unescaped};
use rendezvip_types::name::PoolName;

/// The shell commands for the two roles of a host in one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleCommands {
    /// Commands for a host that has got the VIPs.
    pub primary: Vec<String>,
    /// Commands for a host that has lost the VIPs.
    pub backup: Vec<String>,
    /// The commands of `backup` that also run when a host returns without the VIPs.
    pub standby: Vec<String>,
    /// Whether a check shows that the service of these commands has started.
    pub has_check: bool,
}

/// `KillMode` spares a daemon that the commands start.
const SERVICE: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\nKillMode=process\n";

/// A backup script may copy a database. It delays no takeover, so its time limit only ends a hang.
const TIME_LIMIT: &str = "1h";

/// Without a check, nothing shows that the script's service has started. `After=` has no limit.
/// The wait is a condition that always holds, because conditions run before all other commands.
pub(crate) const AWAIT_BOOT: &str = "ExecCondition=sh -c 'timeout 10 sh -c \"until systemctl -q is-active \
    multi-user.target; do sleep 0.2; done\"; exit 0'\n";

/// The results of a backup unit that are no failure, for [`ExitCode::Ignored`].
pub(crate) const IGNORED_CODES: &str =
    "$$SERVICE_RESULT:$$EXIT_STATUS in success:?|success:??|exec-condition:*";

/// The meaning of a backup script's exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExitCode {
    /// After a failure, the host may lack the data of a single-instance service.
    Counts,
    /// keepalived ignores it, so nobody has checked it: many scripts end with a test that is false.
    /// The status shows only a script that is missing, is killed or times out, all from 100 on.
    Ignored,
}

impl RoleCommands {
    /// The name and the text of each unit for `notify` scripts.
    pub(crate) fn script_units(&self, pool: &PoolName, code: ExitCode) -> Vec<(String, String)> {
        if self.standby.is_empty() {
            return vec![self.hook_unit(pool, "")];
        }
        let await_boot = if self.has_check { "" } else { AWAIT_BOOT };
        // An operator may start the unit on the wrong host.
        let conditions =
            format!("{await_boot}ExecCondition=+test ! -e /run/rendezvip/pools/{pool}\n");
        let mut others = self.clone();
        others.backup.retain(|command| !self.standby.contains(command));
        vec![
            others.hook_unit(pool, &start_of_backup_unit(pool)),
            self.backup_unit(pool, &conditions, TIME_LIMIT, code),
        ]
    }

    /// `packaging/follow-pools` starts this unit when the daemon orders it, and the unit of the
    /// hooks starts it on a former owner. `timeout` ends the script's children too, which could
    /// otherwise demote a new master. The last command shows the daemon the result. Commands with
    /// `+` ignore `User=`, who can neither see the daemon's files nor leave one for it.
    pub(crate) fn backup_unit(
        &self,
        pool: &PoolName,
        conditions: &str,
        time_limit: &str,
        code: ExitCode,
    ) -> (String, String) {
        let mut text = format!(
            "[Unit]\nDescription=Make this host a backup of pool {pool}\n\
             Before=rendezvip-hooks-{pool}.service\nStartLimitIntervalSec=0\n\n\
             [Service]\nType=oneshot\nKillMode=process\n{conditions}"
        );
        for (index, command) in self.standby.iter().enumerate() {
            // A failure must not skip later commands. That of the last one shows in the status.
            let is_last = index + 1 == self.standby.len();
            let prefix = if is_last && code == ExitCode::Counts { "" } else { "-" };
            text +=
                &format!("ExecStart={prefix}timeout -k 5 {time_limit} {}\n", shell_call(command));
        }
        let has_not_failed = match code {
            ExitCode::Counts => "$$SERVICE_RESULT in success|exec-condition",
            ExitCode::Ignored => IGNORED_CODES,
        };
        text += &format!(
            "ExecStopPost=+sh -c 'case {has_not_failed}) rm -f $$0 ;; *) touch $$0 ;; esac' \
             /run/rendezvip-pools/.failed-{pool}\n"
        );
        (format!("rendezvip-backup-{pool}.service"), text)
    }

    /// Scripts may be slow, and systemd would skip `ExecStop` if the pool left during the start.
    fn hook_unit(&self, pool: &PoolName, last_line: &str) -> (String, String) {
        let mut commands = exec_lines("ExecStart", &self.primary);
        if commands.is_empty() {
            commands += "ExecStart=/bin/true\n";
        }
        commands += &exec_lines("ExecStopPost", &self.backup);
        commands += last_line;
        (format!("rendezvip-hooks-{pool}.service"), following(pool, "Hooks", &commands))
    }

    /// The name and the text of each unit for conntrackd.
    pub(crate) fn conntrackd_units(&self, pool: &PoolName) -> Vec<(String, String)> {
        const LIMIT: &str = "TimeoutSec=30\n";
        let start = exec_lines("ExecStart", &self.primary);
        let stop = exec_lines("ExecStop", &self.backup);
        let primary =
            following(pool, "conntrackd as the primary", &format!("{LIMIT}{start}{stop}"));
        let mut units = vec![(format!("conntrackd-primary-{pool}.service"), primary)];
        // keepalived starts as a backup, whose commands fetch the connections of the other host.
        if !self.backup.is_empty() {
            let start = exec_lines("ExecStart", &self.backup);
            let boot = format!(
                "[Unit]\nDescription=conntrackd as a backup of pool {pool} after a boot\n\
                 After=network-online.target conntrackd.service\n\
                 Before=rendezvip.service keepalived.service\n\n\
                 {SERVICE}{LIMIT}{start}\n[Install]\nWantedBy=multi-user.target\n"
            );
            units.push((format!("conntrackd-boot-{pool}.service"), boot));
        }
        units
    }
}

/// A unit as the import writes it, to which an operator may have added `User=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedUnit {
    /// The pool that the unit follows. A check has none.
    pub pool: Option<PoolName>,
    /// The value of `User=`.
    pub user: Option<String>,
    /// All shell commands of the unit.
    pub commands: Vec<String>,
}

impl ImportedUnit {
    /// Reads a unit. Returns `None` unless its commands lead to exactly this name and text.
    pub fn parse(name: &str, text: &str) -> Option<Self> {
        if name == delay_unit::NAME {
            let unit = Self { pool: None, user: None, commands: Vec::new() };
            return delay_unit::is_text(text).then_some(unit);
        }
        let subject = name.strip_suffix(".service")?.splitn(3, '-').nth(2)?;
        let mut roles =
            RoleCommands { has_check: !text.contains(AWAIT_BOOT), ..Default::default() };
        let mut user = None;
        let mut section = "";
        let mut without_user = String::new();
        for line in text.split_terminator('\n') {
            if line.starts_with('[') {
                section = line;
            }
            match line.split_once('=') {
                Some(("User", value)) if section == "[Service]" && is_plain_name(value) => {
                    user = (!value.is_empty()).then(|| value.to_owned());
                    continue;
                }
                Some(("ExecStart", value)) if name.starts_with("rendezvip-backup-") => {
                    roles.standby.extend(command_of(value));
                }
                Some(("ExecStart", value)) if !name.starts_with("conntrackd-boot-") => {
                    roles.primary.extend(command_of(value));
                }
                Some((_, value)) => roles.backup.extend(command_of(value)),
                None => {}
            }
            without_user += line;
            without_user.push('\n');
        }
        if name.starts_with("rendezvip-check-") {
            let check = CheckUnit::parse(&subject.parse().ok()?, &without_user)?;
            return Some(Self { pool: None, user, commands: vec![check.command] });
        }
        let pool: PoolName = subject.parse().ok()?;
        let mut known = roles.conntrackd_units(&pool);
        known.push(roles.hook_unit(&pool, &start_of_backup_unit(&pool)));
        known.extend(roles.script_units(&pool, ExitCode::Counts));
        known.extend(roles.script_units(&pool, ExitCode::Ignored));
        known.extend(release_0_7::units(&roles, &pool));
        let commands = [roles.primary, roles.backup, roles.standby].concat();
        let pool = Some(pool);
        known.contains(&(name.to_owned(), without_user)).then_some(Self { pool, user, commands })
    }
}

/// The line with which the hooks of a former owner start its backup script. systemd would end a
/// command of their own after 90 s.
fn start_of_backup_unit(pool: &PoolName) -> String {
    format!("ExecStopPost=-+systemctl --no-block start rendezvip-backup-{pool}.service\n")
}

/// The command in a value that ends with a [`shell_call`].
pub(crate) fn command_of(value: &str) -> Option<String> {
    let (_, argument) = value.split_once("/bin/sh -c \"")?;
    Some(unescaped(argument.strip_suffix('"')?)?.replace("$$", "$"))
}

/// The text of a unit that is active while the host has the pool.
fn following(pool: &PoolName, subject: &str, settings: &str) -> String {
    let target = format!("rendezvip-pool@{pool}.target");
    format!(
        "[Unit]\nDescription={subject} of pool {pool}\nPartOf={target}\n\
         StartLimitIntervalSec=0\n\n{SERVICE}{settings}\n[Install]\nWantedBy={target}\n"
    )
}

/// A line for each command, quoted as in systemd.service(5). The `-` ignores the exit status, as
/// keepalived does.
fn exec_lines(key: &str, commands: &[String]) -> String {
    commands.iter().map(|command| format!("{key}=-{}\n", shell_call(command))).collect()
}

pub(crate) fn shell_call(command: &str) -> String {
    format!("/bin/sh -c \"{}\"", escaped(command).replace('$', "$$"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unit_runs_the_backup_script() {
        let roles = RoleCommands {
            primary: vec!["promote".to_owned()],
            backup: vec!["demote".to_owned(), "on-fault".to_owned()],
            standby: vec!["demote".to_owned()],
            has_check: false,
        };
        for code in [ExitCode::Counts, ExitCode::Ignored] {
            let units = roles.script_units(&"db".parse().unwrap(), code);
            let parsed = units.iter().map(|(name, text)| ImportedUnit::parse(name, text).unwrap());
            let commands: Vec<_> = parsed.map(|unit| unit.commands.join(" ")).collect();
            assert_eq!(commands, ["promote on-fault", "demote"]);
        }
    }

    #[test]
    fn systemd_expands_nothing() {
        let line = exec_lines("ExecStop", &["a \"$B\" %n \\\nUser=c".to_owned()]);
        assert_eq!(line.trim_end(), r#"ExecStop=-/bin/sh -c "a \"$$B\" %%n \\\x0aUser=c""#);
    }
}
