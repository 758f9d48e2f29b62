//! Decides whether this host installs the systemd units of a join file.

use nix::unistd::User;

use super::join_file::HostFiles;
use super::outline::Outline;
use super::system::failure;
use crate::shared::root_scripts;
use crate::workstation::init::settings::unusable;
use rendezvip_import::units::ImportedUnit;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;

/// keepalived runs scripts as this user instead of root, if the host has it.
const KEEPALIVED_USER: &str = "keepalived_script";

/// Reads a host's units. Fails for any that `rendezvip import` does not write for these pools.
pub(super) fn read<'a>(
    host: &'a HostFiles,
    outline: &Outline,
) -> Result<Vec<(&'a str, ImportedUnit)>, Failure> {
    let mut units = Vec::new();
    for (name, text) in &host.units {
        match ImportedUnit::parse(name, text) {
            Some(unit) if unit.pool.iter().all(|pool| outline.pools.contains(pool)) => {
                units.push((&**name, unit))
            }
            _ => {
                return Err(unusable(
                    &format!("{name} is no unit that `rendezvip import` writes for these pools"),
                    "change only its commands and `User=`, or take it out and install it yourself",
                ));
            }
        }
    }
    Ok(units)
}

/// Refuses units that would give root to another user of this host.
pub(super) fn check_scripts(host: &HostFiles, outline: &Outline) -> Result<(), Failure> {
    for (name, unit) in read(host, outline)? {
        if name.starts_with("rendezvip-")
            && !unit.commands.is_empty()
            && unit.user.is_none()
            && User::from_name(KEEPALIVED_USER) != Ok(None)
        {
            let user = KEEPALIVED_USER;
            return Err(failure(
                format!("{name} runs scripts as root, but keepalived's default here is {user}"),
                &format!(
                    "add `User={user}` or `User=root` to that unit, in hosts/ or in the join file"
                ),
            ));
        }
        if let Some(exposure) = root_scripts::exposure(name, &unit) {
            return Err(failure(exposure.message, &exposure.help));
        }
    }
    Ok(())
}

/// The value of `--accept-hooks`. It reaches the host through the operator, not through the file.
pub(super) fn digest(host: &HostFiles) -> String {
    let units = serde_json::to_vec(&host.units).expect("texts serialize");
    Digest::of(&units).hex()[..20].to_owned()
}

/// Refuses new units unless the operator has accepted exactly these.
pub(super) fn check_consent(
    host: &HostFiles,
    outline: &Outline,
    accepted: Option<&str>,
) -> Result<(), Failure> {
    let are_installed = host
        .units
        .iter()
        .all(|(name, text)| root_scripts::installed_text(name).as_ref() == Some(text));
    let digest = digest(host);
    if are_installed || accepted == Some(digest.as_str()) {
        return Ok(());
    }
    let mut message = match accepted {
        Some(_) => "the join file has other hooks for this host than --accept-hooks names:",
        None => "the join file would install hooks that run these commands:",
    }
    .to_owned();
    for (_, unit) in read(host, outline)? {
        let user = unit.user.as_deref().unwrap_or("root");
        for command in &unit.commands {
            message += &format!("\n  as {user}: {}", printable(command));
        }
    }
    Err(failure(message, &format!("if they are yours, add `--accept-hooks {digest}`")))
}
