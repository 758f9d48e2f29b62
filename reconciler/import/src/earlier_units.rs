//! The units for backup scripts that earlier versions imported. They still work, so `init` installs
//! them and `doctor` checks their scripts.

use rendezvip_types::name::PoolName;

use crate::units::{AWAIT_BOOT, ExitCode, IGNORED_CODES, RoleCommands};

/// The name and the text of each such unit.
pub(crate) fn of(roles: &RoleCommands, pool: &PoolName) -> Vec<(String, String)> {
    let conditions =
        format!("{AWAIT_BOOT}ExecCondition=+test ! -e /run/rendezvip/standby/{pool}.occupied\n");
    let boot = format!(
        "[Unit]\nDescription=Note that the backup script of pool {pool} is due\n\
         Before=rendezvip.service\n\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         RuntimeDirectory=rendezvip-boot-{pool}\nExecStart=touch /run/rendezvip-boot-{pool}/due\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    let backup = roles.backup_unit(pool, &conditions, "60", ExitCode::Counts);
    let mut units = vec![backup, (format!("rendezvip-boot-{pool}.service"), boot)];
    // In 0.7.0, each exit code but 0 shows in the status.
    let only_zero = IGNORED_CODES.replace("success:?|success:??", "success:0");
    for (name, text) in roles.script_units(pool, ExitCode::Ignored) {
        units.push((name, text.replace(IGNORED_CODES, &only_zero)));
    }
    units
}

#[cfg(test)]
mod tests {
    use crate::units::ImportedUnit;

    #[test]
    fn unit_of_the_last_release_is_recognised() {
        let text = r#"[Unit]
Description=Make this host a backup of pool web
Before=rendezvip-hooks-web.service
StartLimitIntervalSec=0

[Service]
Type=oneshot
KillMode=process
ExecCondition=sh -c 'timeout 10 sh -c "until systemctl -q is-active multi-user.target; do sleep 0.2; done"; exit 0'
ExecCondition=+test ! -e /run/rendezvip/standby/web.occupied
ExecStart=timeout -k 5 60 /bin/sh -c "/usr/local/sbin/on-backup"
ExecStopPost=+sh -c 'case $$SERVICE_RESULT in success|exec-condition) rm -f $$0 ;; *) touch $$0 ;; esac' /run/rendezvip-pools/.failed-web
"#;
        let unit = ImportedUnit::parse("rendezvip-backup-web.service", text).unwrap();
        assert_eq!(unit.commands, ["/usr/local/sbin/on-backup"]);
    }
}
