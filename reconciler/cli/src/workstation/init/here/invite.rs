//! `rendezvip init --invite`: a running node writes a current join file, for a new or reinstalled
//! host.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::delivery::{self, JOIN_FILE};
use super::join_file::{GIT_FILES, GitAccess, HostFiles, JoinFile};
use super::outline::Outline;
use super::system::{self, CONFIG, KEY, failure};
use super::{bare, custom_files, node_config};
use crate::shared::node_client::{NodeClient, POLL_INTERVAL};
use crate::shared::root_scripts;
use crate::workstation::init::bundle;
use crate::workstation::init::settings::unusable;
use rendezvip_agent::disk::state;
use rendezvip_agent::source::directory;
use rendezvip_agent::system::clock;
use rendezvip_manifest::agent_file::{AgentFile, Source};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::text;
use rendezvip_types::yaml::scalar;

/// Time for the cluster to adopt files that the operator has just copied.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Writes the file. The printed commands are for `invited`, or for the nodes that do not run.
pub(crate) fn run(invited: Option<&NodeName>, import: Option<&Path>) -> Result<String, Failure> {
    system::act_as_root()?;
    let agent = node_config::load()?;
    let config = node_config::text("run the playbook, which also installs new hosts")?;
    let node = NodeClient::of(&agent);
    let (status, _) = node.status()?;
    let key = match read("gossip.key")? {
        Some(key) if agent.gossip.key_file == Path::new(KEY) => key.trim_end().to_owned(),
        _ => {
            let help = "copy the key and the node configuration to the new host yourself";
            return Err(failure(format!("this node's key is not in {KEY}"), help));
        }
    };
    let mut file = JoinFile { key, ..JoinFile::default() };
    match &agent.source {
        Source::Directory(source) => file.manifests = running_manifests(source, &node)?,
        Source::Git(_) => file.git = Some(git_access(&agent)?),
    }
    let outline = file.outline()?;
    if let Some(name) = invited
        && !outline.nodes.contains_key(name)
    {
        return Err(unusable(
            &format!("{name} is none of the declared nodes: {}", some(outline.nodes.keys(), 5)),
            &format!("run `rendezvip node add {name}=ADDRESS`, and apply that change first"),
        ));
    }

    let own = own_files(&outline)?;
    let own_address = outline.nodes.get(&status.node).map(SocketAddr::ip);
    for (name, address) in &outline.nodes {
        let config = node_config::with(&config, "node", &scalar(name.as_str()))?;
        let config = with_listeners(config, &agent, own_address, address.ip());
        file.hosts.insert(name.clone(), HostFiles { config: Some(config), ..own.clone() });
    }
    let mut text = format!("Wrote {JOIN_FILE}, with the cluster's key.\n");
    if let Some(dir) = import {
        use_import(&mut file, dir, &outline, &config)?;
    } else if own.has_hooks() || node_config::has_commands(&config) {
        text += "The new host gets the checks and hooks of this one, so install their scripts \
                 first.\nIf an import gave it other commands, add `--from DIR` with its output.\n";
    }
    file.left_out = left_out(&agent, &own, file.git.as_ref());
    text += &custom_files::listing(
        "\nThe join file lacks these files. Copy them before `--join`, and keep links, owners and \
         modes:",
        &file.left_out,
    );
    delivery::write(&file)?;
    let is_new = |name: &NodeName| match invited {
        Some(invited) => name == invited,
        None => *name != status.node && !status.is_alive(name),
    };
    Ok(text + &delivery::steps(&file, &outline, is_new))
}

/// The text of the directory's manifests. An edit that still waits must not reach a new host.
fn running_manifests(source: &Path, node: &NodeClient) -> Result<String, Failure> {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let listing = directory::read(source);
        let (status, _) = node.status()?;
        // A cluster that waits for its first quorum runs nothing yet.
        if listing.load().desired.is_some_and(|it| status.digest.is_none() || status.runs(&it)) {
            return match &listing.files[..] {
                [only] => Ok(text::lossy(&only.text).into_owned()),
                _ => bundle::of(source),
            };
        }
        if clock::now() >= deadline {
            let message = format!("the cluster does not run the files in {}", source.display());
            return Err(failure(message, "apply or reverse your edit; see `rendezvip status`"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn git_access(agent: &AgentFile) -> Result<GitAccess, Failure> {
    let Some(good) = state::peek(&agent.state_dir) else {
        return Err(failure("this node has not run a commit yet", "see `rendezvip status`"));
    };
    let mut files = BTreeMap::new();
    for (name, _) in GIT_FILES {
        if let Some(text) = read(name)? {
            files.insert(name.to_owned(), text);
        }
    }
    Ok(GitAccess { outline: Outline::of(&good.desired)?, files, has_package: bare::has_package() })
}

/// The imported hooks of this host.
fn own_files(outline: &Outline) -> Result<HostFiles, Failure> {
    let mut units = BTreeMap::new();
    for (name, text, unit) in root_scripts::installed_units() {
        if unit.pool.iter().all(|pool| outline.pools.contains(pool)) {
            units.insert(name, text);
        }
    }
    Ok(HostFiles { config: None, acquired: read("acquired")?, released: read("released")?, units })
}

/// The paths of this node's units and keys that are neither in `own` nor in `git`.
fn left_out(agent: &AgentFile, own: &HostFiles, git: Option<&GitAccess>) -> Vec<String> {
    let mut paths = custom_files::credentials(agent);
    for name in git.iter().flat_map(|git| git.files.keys()) {
        paths.remove(&Path::new(CONFIG).join(name));
    }
    paths.extend(custom_files::units(&own.units.keys().collect::<Vec<_>>()));
    // `--join` installs the service of a bare binary as a whole, or not at all.
    let service: Vec<PathBuf> =
        bare::service_files().into_iter().map(|it| it.path.into()).collect();
    if bare::is_installed() && service.iter().any(|path| paths.contains(path)) {
        paths.extend(service);
        paths.insert(bare::BINARY.into());
    }
    paths.iter().map(|path| path.display().to_string()).collect()
}

/// Gives each host its own files from an import, with the source in this node's `config`.
fn use_import(
    file: &mut JoinFile,
    dir: &Path,
    outline: &Outline,
    config: &str,
) -> Result<(), Failure> {
    let hosts = HostFiles::of_import(dir, &outline.nodes.keys().collect::<Vec<_>>())?;
    if hosts.is_empty() {
        let message = format!("{} has no files of these nodes", dir.join("hosts").display());
        return Err(unusable(&message, "name the output directory of `rendezvip import`"));
    }
    let source = node_config::value(config, "source").unwrap_or_default();
    for (name, mut host) in hosts {
        host.config = match &host.config {
            Some(imported) => Some(node_config::with(imported, "source", &source)?),
            None => file.hosts.remove(&name).and_then(|copied| copied.config),
        };
        file.hosts.insert(name, host);
    }
    Ok(())
}

/// Moves the listeners on this node's address to the address of another node.
fn with_listeners(
    mut config: String,
    agent: &AgentFile,
    own: Option<IpAddr>,
    other: IpAddr,
) -> String {
    let mut listeners = vec![agent.gossip.bind, agent.http];
    if let Source::Git(git) = &agent.source {
        listeners.extend(git.webhook.as_ref().map(|webhook| webhook.bind));
    }
    for old in listeners.into_iter().filter(|listener| Some(listener.ip()) == own) {
        config = config.replace(&old.to_string(), &SocketAddr::new(other, old.port()).to_string());
    }
    config
}

/// A file of the configuration directory, if it exists. A link could lead to any secret of root.
fn read(name: &str) -> Result<Option<String>, Failure> {
    let path = Path::new(CONFIG).join(name);
    let mut options = std::fs::File::options();
    options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let mut text = String::new();
    match options.open(&path).and_then(|mut file| file.read_to_string(&mut text)) {
        Ok(_) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let message = format!("cannot read {}: {error}", path.display());
            Err(failure(message, "it must be a text file, and no symbolic link"))
        }
    }
}
