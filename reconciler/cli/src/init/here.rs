//! `rendezvip init --here`, `--join` and `--to-git`: set up this host as a node, without Ansible.

mod arrival;
mod git_ignore;
mod hook_units;
mod install;
mod join_file;
mod node_config;
mod system;
pub mod to_git;

use std::path::Path;

use super::creation::Creation;
use super::quorum::Quorum;
use super::settings::{Init, Settings, unusable};
use super::{files, service};
use crate::terminal;
use arrival::Turn;
use install::Installation;
use join_file::JoinFile;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::desired::Desired;
use rendezvip_core::name::NodeName;
use system::Access;

/// The file for the other hosts, in the current directory.
const JOIN_FILE: &str = "rendezvip.join";

/// Creates a cluster, and starts its first node.
pub fn found(args: &Init) -> Result<String, Failure> {
    let (file, notes) = match &args.from {
        Some(dir) => (JoinFile::of_directory(dir)?, String::new()),
        None => of_settings(&Settings::of(args)?)?,
    };
    let desired = file.desired()?;
    let me = system::own_node(&desired)?;
    if Path::new(JOIN_FILE).symlink_metadata().is_ok() {
        let message = format!("{JOIN_FILE} already exists, and `init` overwrites nothing");
        let help = format!("continue with `rendezvip init --join {JOIN_FILE}`, or remove the file");
        return Err(Failure::new("RV0681", message, help));
    }
    let installation = Installation::prepare(&file, &me)?;
    for host in file.hosts.values() {
        hook_units::read(host, &desired)?;
    }
    if let Some(host) = file.hosts.get(&me) {
        hook_units::check_scripts(host, &desired)?;
    }
    git_ignore::hide_new(Path::new(JOIN_FILE))?;
    let mut creation = Creation::default();
    creation.adopt(JOIN_FILE.into());
    let private = Access { mode: 0o600, owner: None, group: None };
    system::put(Path::new(JOIN_FILE), file.text().as_bytes(), private)?;
    installation.write(creation)?;

    let started = installation.start().and_then(|()| arrival::wait(&desired, Turn::First));
    match started {
        Ok(state) => Ok(state + &notes + &next_steps(&file, &desired, &me)),
        Err(failure) => {
            let help = format!("{}; then run `rendezvip init --join {JOIN_FILE}`", failure.help);
            Err(Failure { help, ..failure })
        }
    }
}

/// Starts this host as a node of the cluster in a join file. A second run continues the first.
pub fn join(path: &Path, accepted_hooks: Option<&str>) -> Result<String, Failure> {
    let file = JoinFile::read(path)?;
    git_ignore::hide_copy(path)?;
    let desired = file.desired()?;
    let me = system::own_node(&desired)?;
    let installation = Installation::prepare(&file, &me)?;
    if let Some(host) = file.hosts.get(&me) {
        hook_units::check_scripts(host, &desired)?;
        hook_units::check_consent(host, &desired, accepted_hooks)?;
    }
    installation.write(Creation::default())?;
    installation.start()?;
    terminal::print(&arrival::wait(&desired, Turn::Later)?);
    Ok(format!("\nOnce all nodes run, delete {} on each host: it has the key.\n", path.display()))
}

/// A new cluster, and the paragraphs that explain its settings.
fn of_settings(settings: &Settings) -> Result<(JoinFile, String), Failure> {
    let quorum = match super::load(&files::manifests(settings, Quorum::Majority)).desired {
        Some(desired) => Quorum::choose(settings, &desired).map_err(|failure| {
            unusable(&failure.message, "add --witness NAME=ADDRESS, or a third node")
        })?,
        None => Quorum::Majority,
    };
    let mut documents = Vec::new();
    for file in files::manifests(settings, quorum) {
        // The first line leads an editor to a schema that only a repository has.
        documents.push(file.text.split_inclusive('\n').skip(1).collect::<String>());
    }
    let notes = (quorum.note(settings) + &service::note(settings))
        .replace(&format!("pools/{}.yaml", settings.pool), join_file::MANIFESTS);
    Ok((JoinFile::new(documents.join("---\n"))?, notes))
}

fn next_steps(file: &JoinFile, desired: &Desired, me: &NodeName) -> String {
    let mut steps = String::new();
    for (name, node) in desired.nodes.iter().filter(|(name, _)| *name != me) {
        let address = node.address.ip();
        let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        steps += &format!("  scp {JOIN_FILE} root@{host}:\n");
        steps += &format!("  rendezvip init --join {JOIN_FILE}");
        if let Some(files) = file.hosts.get(name)
            && !files.units.is_empty()
        {
            steps += &format!(" --accept-hooks {}", hook_units::digest(files));
        }
        steps += &format!("    # on {name}\n");
    }
    if steps.is_empty() { steps } else { format!("\nNext:\n{steps}") }
}
