//! The units that 0.7.0 imports. They still work, so `init` installs them and `doctor` checks their
//! scripts.

use rendezvip_types::name::PoolName;

use crate::units::{ExitCode, IGNORED_CODES, RoleCommands};

/// The name and the text of each such unit.
pub(crate) fn units(roles: &RoleCommands, pool: &PoolName) -> Vec<(String, String)> {
    // Each exit code but 0 shows in the status.
    let only_zero = IGNORED_CODES.replace("success:?|success:??", "success:0");
    let mut units = roles.script_units(pool, ExitCode::Ignored);
    for (_, text) in &mut units {
        *text = text.replace(IGNORED_CODES, &only_zero);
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
ExecCondition=+test ! -e /run/rendezvip/pools/web
ExecStart=-timeout -k 5 1h /bin/sh -c "/usr/local/sbin/on-backup"
ExecStopPost=+sh -c 'case $$SERVICE_RESULT:$$EXIT_STATUS in success:0|exec-condition:*) rm -f $$0 ;; *) touch $$0 ;; esac' /run/rendezvip-pools/.failed-web
"#;
        let unit = ImportedUnit::parse("rendezvip-backup-web.service", text).unwrap();
        assert_eq!(unit.commands, ["/usr/local/sbin/on-backup"]);
    }
}
