//! The life of a node without Ansible: `rendezvip init --here`, `--join`, `--invite`, `--to-git`
//! and `--to-ansible`, and `rendezvip purge --all`.

mod arrival;
pub(crate) mod bare;
mod custom_files;
mod delivery;
mod git_ignore;
mod hook_units;
pub(crate) mod install;
pub(crate) mod invite;
mod join_file;
mod node_config;
mod outline;
pub(crate) mod removal;
mod system;
pub(crate) mod to_ansible;
pub(crate) mod to_git;

use std::path::Path;

use super::creation::Creation;
use super::quorum::Quorum;
use super::settings::{Init, Settings, unusable};
use super::{files, service};
use crate::terminal;
use arrival::Turn;
use delivery::JOIN_FILE;
use install::Installation;
use join_file::JoinFile;
pub(crate) use join_file::MANIFESTS;
use outline::Outline;
use rendezvip_agent::doctor::{Seen, interfaces};
use rendezvip_manifest::desired::Desired;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// Creates a cluster, and starts its first node.
pub(crate) fn found(args: &Init) -> Result<String, Failure> {
    let (file, notes) = match &args.from {
        Some(dir) => (JoinFile::of_directory(dir)?, String::new()),
        None => of_settings(&Settings::of(args)?)?,
    };
    let desired = file.desired()?;
    let outline = Outline::of(&desired)?;
    let me = outline
        .own_node("compare them with `ip address`, and run the command on one of the nodes")?;
    let sudo = system::sudo();
    let start_over = format!("`{sudo}rendezvip purge --all && rm {JOIN_FILE}`");
    let continuation = format!("`{sudo}rendezvip init --join {JOIN_FILE}`");
    if Path::new(JOIN_FILE).symlink_metadata().is_ok() {
        let message = format!("{JOIN_FILE} already exists, and `init` overwrites nothing");
        let help = format!("continue with {continuation}, or start over with {start_over}");
        return Err(Failure::new("RV0681", message, help));
    }
    let installation = Installation::prepare(&file, &me)?;
    for host in file.hosts.values() {
        hook_units::read(host, &outline)?;
    }
    if let Some(host) = file.hosts.get(&me) {
        hook_units::check_scripts(host, &outline)?;
    }
    let mut correction = String::new();
    if let Some(warning) = stray_vips(&desired, &me) {
        eprintln!("warning: {warning}");
        correction = format!(
            "\nCheck the VIPs: {warning}.\nAfter a typo, run {start_over}, and start again.\n\
             Otherwise add `interfaces` to the pool in {}/{MANIFESTS} on each host.\n",
            system::SOURCE
        );
    }
    let mut creation = Creation::default();
    creation.adopt(JOIN_FILE.into());
    delivery::write(&file)?;
    installation.write(creation)?;

    match installation.start().and_then(|()| arrival::wait(&outline, Turn::First)) {
        Ok(state) => {
            Ok(state + &notes + &correction + &delivery::steps(&file, &outline, |it| *it != me))
        }
        Err(failure) => {
            eprint!("{correction}");
            Err(Failure { help: format!("{}; then run {continuation}", failure.help), ..failure })
        }
    }
}

/// Starts this host as a node of the cluster in a join file. A second run continues the first.
pub(crate) fn join(path: &Path, accepted_hooks: Option<&str>) -> Result<String, Failure> {
    let file = JoinFile::read(path)?;
    git_ignore::hide_copy(path)?;
    let outline = file.outline()?;
    let me = outline.own_node(
        "compare them with `ip address`; after a change of the nodes, `rendezvip init --invite` on \
         a running one writes a current file",
    )?;
    let installation = Installation::prepare(&file, &me)?;
    if let Some(host) = file.hosts.get(&me) {
        hook_units::check_scripts(host, &outline)?;
        hook_units::check_consent(host, &outline, accepted_hooks)?;
    }
    let missing = file.left_out.iter().filter(|path| !Path::new(path).exists());
    let warning = "warning: this host lacks files of the inviting node; copy those that the node or \
                   your service needs:";
    eprint!("{}", custom_files::listing(warning, missing));
    installation.write(Creation::default())?;
    installation.start()?;
    terminal::print(&arrival::wait(&outline, Turn::Later)?);
    Ok(format!("\nOnce all nodes run, delete {} on each host: it has the key.\n", path.display()))
}

/// Describes the VIPs for which this host would find no interface.
fn stray_vips(desired: &Desired, me: &NodeName) -> Option<String> {
    // A witness may be on another network.
    if desired.nodes.get(me)?.weight == 0 {
        return None;
    }
    let Seen::So(interfaces) = interfaces(None, None) else { return None };
    let subnets: Vec<_> = interfaces.iter().flat_map(|interface| &interface.subnets).collect();
    let mut stray = Vec::new();
    for pool in desired.pools.values().filter(|pool| pool.interfaces.is_empty()) {
        let addresses = pool.addresses.iter().map(|vip| vip.address());
        stray.extend(addresses.filter(|address| !subnets.iter().any(|it| it.contains(address))));
    }
    if stray.is_empty() {
        return None;
    }
    let own = if subnets.is_empty() { "none".to_owned() } else { some(subnets, 5) };
    Some(format!("no subnet of this host contains {}; it has {own}", some(stray, 5)))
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
        .replace(&format!("pools/{}.yaml", settings.pool), MANIFESTS);
    Ok((JoinFile::new(documents.join("---\n"))?, notes))
}
