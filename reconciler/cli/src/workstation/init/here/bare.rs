//! The binary and the service of a host without the package, and their replacement by
//! `rendezvip init --here --update`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::node_config;
use super::system::{self, Access, SERVICE, UNITS, failure, systemctl};
use crate::release_0_7;
use crate::workstation::init::creation::unwritable;
use crate::workstation::init::vendored;
use rendezvip_types::failure::Failure;

pub(crate) const BINARY: &str = "/usr/local/bin/rendezvip";
pub(crate) const NEEDRESTART: &str = "/etc/needrestart/conf.d/rendezvip.conf";
pub(crate) const PACKAGED_BINARY: &str = "/usr/bin/rendezvip";
const LIBEXEC: &str = "/usr/local/libexec/rendezvip";
const PACKAGED_LIBEXEC: &str = "/usr/libexec/rendezvip";
const ARCHIVE_UNITS: &str = "/usr/local/lib/systemd/system";

/// A file that the service needs beside the binary.
pub(crate) struct ServiceFile {
    pub path: String,
    pub text: String,
    pub mode: u32,
}

/// The files of this version. The daemon's unit is the last, so it stands for all of them.
pub(crate) fn service_files() -> Vec<ServiceFile> {
    let mut files = Vec::new();
    for (name, text) in vendored::files_of_role() {
        let (path, text, mode) = match name {
            "follow-pools" => (format!("{LIBEXEC}/{name}"), text.to_owned(), 0o755),
            "needrestart.conf" => (NEEDRESTART.to_owned(), text.to_owned(), 0o644),
            unit => {
                let text = text.replace(PACKAGED_BINARY, BINARY).replace(PACKAGED_LIBEXEC, LIBEXEC);
                (format!("{UNITS}/{unit}"), text, 0o644)
            }
        };
        files.push(ServiceFile { path, text, mode });
    }
    files.sort_by_key(|file| file.path.ends_with(SERVICE));
    files
}

pub(crate) fn this_binary() -> Result<Vec<u8>, Failure> {
    fs::read("/proc/self/exe").map_err(|error| {
        failure(format!("cannot read this binary: {error}"), "install the package instead")
    })
}

pub(crate) fn has_package() -> bool {
    Path::new("/usr/lib/systemd/system").join(SERVICE).exists()
        && Path::new(PACKAGED_BINARY).exists()
}

/// Whether `init` or the Ansible role has installed the service of a bare binary.
pub(crate) fn is_installed() -> bool {
    Path::new(LIBEXEC).is_dir() && !has_archive()
}

pub(crate) fn has_archive() -> bool {
    Path::new(ARCHIVE_UNITS).join(SERVICE).exists()
}

/// Replaces the installed files with the package's, or else with those of this binary. The daemon
/// keeps running.
pub(crate) fn update() -> Result<String, Failure> {
    system::act_as_root()?;
    if has_archive() {
        let help = format!(
            "unpack the new archive; to use the package instead, remove {ARCHIVE_UNITS}/rendezvip*, \
             and run `{PACKAGED_BINARY} init --here --update`"
        );
        return Err(failure("this host runs the service of the archive in /usr/local", &help));
    }
    if !is_installed() {
        let help = "upgrade the package, or make this host a node with `rendezvip init --here`";
        return Err(failure("this host has no service that `init` installed", help));
    }
    refuse_edited_units()?;
    let mut result = if has_package() {
        yield_to_package()?;
        format!("The package has replaced {BINARY} and its service.")
    } else {
        replace_files()?;
        format!("Updated {BINARY} and its service to {}.", env!("CARGO_PKG_VERSION"))
    };
    systemctl(&["daemon-reload"])?;
    let sudo = system::sudo();
    match node_config::load().and_then(|file| release_0_7::of_node(&file)) {
        Ok(None) => {}
        Ok(Some(pools)) => result += &format!("\n\n{pools}\n"),
        Err(failure) => result += &format!("\nThe pools were not checked: {}", failure.message),
    }
    Ok(format!(
        "{result}\nThe daemon keeps its version until you restart it, on one node at a time:\n  \
         {sudo}rendezvip may-stop --wait && {sudo}systemctl restart rendezvip\n"
    ))
}

/// Each binary contains the text of its units, so the installed one shows which are unedited.
fn refuse_edited_units() -> Result<(), Failure> {
    for file in service_files().iter().filter(|file| file.path.starts_with(UNITS)) {
        let Ok(text) = fs::read_to_string(&file.path) else { continue };
        if text == file.text {
            continue;
        }
        let shipped = text.replace(BINARY, PACKAGED_BINARY).replace(LIBEXEC, PACKAGED_LIBEXEC);
        let installed = fs::read(BINARY).unwrap_or_default();
        if !String::from_utf8_lossy(&installed).contains(shipped.trim_end()) {
            let program = if has_package() { PACKAGED_BINARY } else { "./rendezvip" };
            let help = format!(
                "move your changes to a drop-in with `systemctl edit`, delete the file, and run \
                 `{program} init --here --update`"
            );
            let message = format!("{} was edited, so the service keeps its binary", file.path);
            return Err(failure(message, &help));
        }
    }
    Ok(())
}

/// The binary comes last, because a second run needs the old one to recognise the old units.
fn replace_files() -> Result<(), Failure> {
    let binary = this_binary()?;
    let access = |mode| Access { mode, owner: None, group: None };
    for file in service_files() {
        // An operator may have deleted the exemption, with its directory.
        if file.path == NEEDRESTART && !Path::new(NEEDRESTART).exists() {
            continue;
        }
        system::put(Path::new(&file.path), file.text.as_bytes(), access(file.mode))?;
    }
    system::put(Path::new(BINARY), &binary, access(0o755))
}

fn yield_to_package() -> Result<(), Failure> {
    remove_service()?;
    // Scripts, drop-ins and open shells may still know the old path.
    system::remove(Path::new(BINARY))?;
    symlink(PACKAGED_BINARY, BINARY).map_err(|error| unwritable(Path::new(BINARY), &error))?;
    if Path::new(UNITS).join("multi-user.target.wants").join(SERVICE).is_symlink() {
        systemctl(&["reenable", SERVICE])?;
    }
    Ok(())
}

/// Removes the service files that no package owns.
pub(crate) fn remove_service() -> Result<(), Failure> {
    for file in service_files() {
        if file.path != NEEDRESTART || !has_package() {
            system::remove(Path::new(&file.path))?;
        }
    }
    // These stay if they have other files.
    for directory in [LIBEXEC, "/etc/needrestart/conf.d", "/etc/needrestart"] {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}
