//! The systemd units that run keepalived's `notify` scripts as root, which the daemon cannot do.
//! They follow the recipe in docs/services.md.

use crate::shell::is_plain_name;
use rendezvip_core::name::PoolName;

/// The shell commands for the two roles of a host in one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleCommands {
    /// Commands for a host that has got the VIPs.
    pub primary: Vec<String>,
    /// Commands for a host that has lost the VIPs, or has just booted.
    pub backup: Vec<String>,
}

/// `KillMode` spares a daemon that the commands start.
const SERVICE: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\nKillMode=process\n";

impl RoleCommands {
    /// The name and the text of the unit for ordinary scripts. These may be slow, and systemd would
    /// skip `ExecStop` if the pool left during the start.
    pub fn hook_unit(&self, pool: &PoolName) -> (String, String) {
        let mut commands = exec_lines("ExecStart", &self.primary);
        if commands.is_empty() {
            commands += "ExecStart=/bin/true\n";
        }
        commands += &exec_lines("ExecStopPost", &self.backup);
        (format!("rendezvip-hooks-{pool}.service"), following(pool, "Hooks", &commands))
    }

    /// The name and the text of each unit for conntrackd.
    pub fn conntrackd_units(&self, pool: &PoolName) -> Vec<(String, String)> {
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

/// A unit as [`RoleCommands`] writes it, to which an operator may have added `User=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedUnit {
    /// The pool that the unit follows.
    pub pool: PoolName,
    /// The value of `User=`.
    pub user: Option<String>,
    /// All shell commands of the unit.
    pub commands: Vec<String>,
}

impl ImportedUnit {
    /// Reads a unit. Returns `None` unless its commands lead to exactly this name and text.
    pub fn parse(name: &str, text: &str) -> Option<Self> {
        let pool: PoolName = name.strip_suffix(".service")?.splitn(3, '-').nth(2)?.parse().ok()?;
        let mut roles = RoleCommands::default();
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
                Some(("ExecStart", value)) if !name.starts_with("conntrackd-boot-") => {
                    roles.primary.extend(command_of(value));
                }
                Some((_, value)) => roles.backup.extend(command_of(value)),
                None => {}
            }
            without_user += line;
            without_user.push('\n');
        }
        let mut known = roles.conntrackd_units(&pool);
        known.push(roles.hook_unit(&pool));
        let commands = [roles.primary, roles.backup].concat();
        known.contains(&(name.to_owned(), without_user)).then_some(Self { pool, user, commands })
    }
}

/// The command in a value that [`exec_lines`] has written.
fn command_of(value: &str) -> Option<String> {
    let mut signs = value.strip_prefix("-/bin/sh -c \"")?.strip_suffix('"')?.chars();
    let mut command = String::new();
    while let Some(sign) = signs.next() {
        if !matches!(sign, '%' | '$' | '\\') {
            command.push(sign);
            continue;
        }
        match signs.next()? {
            'x' => {
                let digits: String = signs.by_ref().take(2).collect();
                command.push(u8::from_str_radix(&digits, 16).ok()?.into());
            }
            escaped => command.push(escaped),
        }
    }
    Some(command)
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
    let mut text = String::new();
    for command in commands {
        text += &format!("{key}=-/bin/sh -c \"");
        for sign in command.chars() {
            match sign {
                '%' | '$' => text.extend([sign, sign]),
                '"' | '\\' => text.extend(['\\', sign]),
                _ if sign.is_ascii_control() => text += &format!("\\x{:02x}", u32::from(sign)),
                _ => text.push(sign),
            }
        }
        text += "\"\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_expands_nothing() {
        let line = exec_lines("ExecStop", &["a \"$B\" %n \\\nUser=c".to_owned()]);
        assert_eq!(line.trim_end(), r#"ExecStop=-/bin/sh -c "a \"$$B\" %%n \\\x0aUser=c""#);
    }
}
