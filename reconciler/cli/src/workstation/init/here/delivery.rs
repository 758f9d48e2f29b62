//! Gives a join file to the operator, with the commands that bring it to the other hosts.

use std::path::Path;

use super::join_file::JoinFile;
use super::outline::Outline;
use super::system::{self, Access};
use super::{git_ignore, hook_units};
use rendezvip_import::shell::quoted;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;

/// The file for the other hosts, in the current directory.
pub(super) const JOIN_FILE: &str = "rendezvip.join";

/// Writes the file, which only the operator can read. It replaces a link instead of following it.
pub(super) fn write(file: &JoinFile) -> Result<(), Failure> {
    git_ignore::hide_new(JOIN_FILE)?;
    let user = system::sudo_user();
    let access = Access {
        mode: 0o600,
        owner: user.as_ref().map(|user| user.uid),
        group: user.as_ref().map(|user| user.gid),
    };
    system::put(Path::new(JOIN_FILE), file.text().as_bytes(), access)
}

/// The commands for the nodes that `is_new` selects.
pub(super) fn steps(
    file: &JoinFile,
    outline: &Outline,
    is_new: impl Fn(&NodeName) -> bool,
) -> String {
    let login = system::sudo_user().map_or_else(|| "root".to_owned(), |user| quoted(&user.name));
    let mut steps = String::new();
    for (name, address) in outline.nodes.iter().filter(|(name, _)| is_new(name)) {
        let address = address.ip();
        let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        steps += &format!("  scp {JOIN_FILE} {login}@{host}:\n");
        steps += &format!("  {}rendezvip init --join {JOIN_FILE}", system::sudo());
        if let Some(files) = file.hosts.get(name)
            && !files.units.is_empty()
        {
            steps += &format!(" --accept-hooks {}", hook_units::digest(files));
        }
        steps += &format!("    # on {name}\n");
    }
    if steps.is_empty() { steps } else { format!("\nNext:\n{steps}") }
}
