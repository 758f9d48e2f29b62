//! The systemd units that control conntrackd in place of keepalived's `notify` scripts. Hooks
//! cannot do that, because only root may use conntrackd's socket.

use rendezvip_core::name::PoolName;

/// The shell commands that tell conntrackd the role of its host in one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleCommands {
    /// Commands for a host that has got the VIPs.
    pub primary: Vec<String>,
    /// Commands for a host that has lost the VIPs, or has just booted.
    pub backup: Vec<String>,
}

/// `KillMode` spares a conntrackd that the commands start.
const SERVICE: &str =
    "[Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutSec=30\nKillMode=process\n";

impl RoleCommands {
    /// The name and the text of each unit.
    pub fn units(&self, pool: &PoolName) -> Vec<(String, String)> {
        let target = format!("rendezvip-pool@{pool}.target");
        let start = exec_lines("ExecStart", &self.primary);
        let stop = exec_lines("ExecStop", &self.backup);
        let primary = format!(
            "[Unit]\nDescription=conntrackd as the primary of pool {pool}\nPartOf={target}\n\
             StartLimitIntervalSec=0\n\n{SERVICE}{start}{stop}\n[Install]\nWantedBy={target}\n"
        );
        let mut units = vec![(format!("conntrackd-primary-{pool}.service"), primary)];
        // keepalived starts as a backup, whose commands fetch the connections of the other host.
        if !self.backup.is_empty() {
            let start = exec_lines("ExecStart", &self.backup);
            let boot = format!(
                "[Unit]\nDescription=conntrackd as a backup of pool {pool} after a boot\n\
                 After=network-online.target conntrackd.service\n\
                 Before=rendezvip.service keepalived.service\n\n\
                 {SERVICE}{start}\n[Install]\nWantedBy=multi-user.target\n"
            );
            units.push((format!("conntrackd-boot-{pool}.service"), boot));
        }
        units
    }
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
