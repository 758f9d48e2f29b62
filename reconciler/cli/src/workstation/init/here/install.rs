//! Puts a node's files on this host, and starts its service. Without the package, the files have
//! the same places as with the Ansible role.

use std::fs;
use std::path::{Path, PathBuf};

use super::join_file::{GIT_FILES, HostFiles, JoinFile, MANIFESTS};
use super::system::{self, Access, CONFIG, KEY, SERVICE, SOURCE, STATE, UNITS, failure, systemctl};
use super::{bare, node_config};
use crate::shared::root_scripts;
use crate::workstation::init::creation::Creation;
use rendezvip_import::command_file;
use rendezvip_manifest::agent_file::DEFAULT_PATH;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::yaml::scalar;

/// The package's node configuration. Unchanged, it has nothing of the operator's.
pub(crate) const EXAMPLE: &[u8] = include_bytes!("../../../../../../packaging/node.yaml");

/// The mode of commands that run as root. With 0600, the daemon's user would own them.
const ROOT_ONLY: u32 = 0o400;

/// The files and units of one node.
pub(crate) struct Installation {
    node: NodeName,
    files: Vec<HostFile>,
    /// The units to enable beside the daemon's.
    units: Vec<String>,
}

struct HostFile {
    path: PathBuf,
    content: Vec<u8>,
    /// The daemon's user gets a file of mode 0600, and its group any that others may not read.
    mode: u32,
}

impl Installation {
    /// Lists the files that the host lacks, and fails if another file is in the way. Changes
    /// nothing.
    pub(crate) fn prepare(file: &JoinFile, node: &NodeName) -> Result<Self, Failure> {
        system::act_as_root()?;
        system::require_systemd(
            "write the node configuration of docs/node.md, and start `rendezvip run`",
        )?;
        let mut new = Self { node: node.clone(), files: Vec::new(), units: Vec::new() };
        new.add(KEY, format!("{}\n", file.key), 0o600)?;
        if !Path::new(KEY).exists() && Path::new(STATE).join("phase").exists() {
            let message = format!("{STATE} has the state of an earlier node");
            return Err(failure(message, &start_over()));
        }
        match &file.git {
            None => new.add(&format!("{SOURCE}/{MANIFESTS}"), &*file.manifests, 0o644)?,
            Some(git) => {
                system::output(std::process::Command::new("git").arg("--version"))
                    .map_err(|why| failure(why, "install git and openssh-client"))?;
                for (name, mode) in GIT_FILES {
                    if let Some(text) = git.files.get(name) {
                        new.add(&format!("{CONFIG}/{name}"), text.as_str(), mode)?;
                    }
                }
            }
        }
        let host = file.hosts.get(node).cloned().unwrap_or_default();
        new.add_config(&host, file.git.is_some())?;
        new.add_hooks(&host)?;
        match &*systemctl(&["show", "--property=LoadState", "--value", SERVICE])? {
            "not-found" => new.add_software()?,
            "masked" => {
                let help = "run `systemctl unmask rendezvip`";
                return Err(failure(format!("{SERVICE} is masked"), help));
            }
            _ => {}
        }
        Ok(new)
    }

    fn add(&mut self, path: &str, content: impl Into<Vec<u8>>, mode: u32) -> Result<(), Failure> {
        let file = HostFile { path: path.into(), content: content.into(), mode };
        if fs::read(path).is_ok_and(|existing| existing == file.content) {
            return Ok(());
        }
        if file.path.symlink_metadata().is_ok() && !is_example(&file.path) {
            let message = format!("{path} already exists, and `init` overwrites nothing");
            let help = if file.path.starts_with(CONFIG) {
                format!("`rendezvip status` shows whether this host is a node; {}", start_over())
            } else {
                "move the file away".to_owned()
            };
            return Err(Failure::new("RV0681", message, help));
        }
        self.files.push(file);
        Ok(())
    }

    fn add_config(&mut self, host: &HostFiles, follows_git: bool) -> Result<(), Failure> {
        let plain = "apiVersion: rendezvip/v1\nkind: Agent\n";
        let name = scalar(self.node.as_str());
        let config = host.config.clone().unwrap_or_else(|| format!("{plain}node: {name}\n"));
        let config = if follows_git {
            node_config::with(&config, "node", &name)?
        } else {
            node_config::with(&config, "source", &format!("{{directory: {SOURCE}}}"))?
        };
        // Commands and URLs may contain passwords.
        let is_private = node_config::has_commands(&config)
            || ["http://", "https://"].iter().any(|scheme| config.contains(scheme));
        self.add(DEFAULT_PATH, config, if is_private { 0o640 } else { 0o644 })
    }

    fn add_hooks(&mut self, host: &HostFiles) -> Result<(), Failure> {
        for (hook, script) in [("acquired", &host.acquired), ("released", &host.released)] {
            if let Some(script) = script {
                self.add(&format!("{CONFIG}/{hook}"), script.as_str(), 0o750)?;
            }
        }
        for (name, text) in &host.units {
            self.units.push(name.clone());
            if root_scripts::installed_text(name).as_ref() == Some(text) {
                continue;
            }
            let (text, commands) = command_file::split(name, text);
            if let Some(commands) = commands {
                self.add(&command_file::path(name).to_string_lossy(), commands, ROOT_ONLY)?;
            }
            self.add(&format!("{UNITS}/{name}"), text, 0o644)?;
        }
        Ok(())
    }

    fn add_software(&mut self) -> Result<(), Failure> {
        self.add(bare::BINARY, bare::this_binary()?, 0o755)?;
        for file in bare::service_files() {
            self.add(&file.path, file.text, file.mode)?;
        }
        Ok(())
    }

    /// Writes the files. A failure removes them again, together with those of `creation`.
    pub(crate) fn write(&self, mut creation: Creation) -> Result<(), Failure> {
        let user = system::daemon_user()?;
        for HostFile { path, content, mode } in &self.files {
            if let Some(parent) = path.parent() {
                creation.directory(parent, 0o755)?;
            }
            creation.adopt(path.clone());
            let owner = (*mode == 0o600).then_some(user.uid.as_raw());
            let group = (mode & 0o007 == 0).then_some(user.gid.as_raw());
            system::put(path, content, Access { mode: *mode, owner, group })?;
        }
        creation.keep();
        for file in &self.files {
            println!("Wrote {}", file.path.display());
        }
        Ok(())
    }

    pub(crate) fn start(&self) -> Result<(), Failure> {
        systemctl(&["daemon-reload"])?;
        for unit in &self.units {
            systemctl(&["enable", unit])?;
        }
        systemctl(&["enable", SERVICE])?;
        systemctl(&["start", SERVICE])?;
        println!("The node {} runs, and starts at boot.", self.node);
        Ok(())
    }
}

fn start_over() -> String {
    format!("to start over, run `{}rendezvip purge --all`", system::sudo())
}

/// Whether this host has neither a key nor a node configuration of the operator's.
pub(crate) fn is_untouched() -> bool {
    let is_missing = |path| Path::new(path).try_exists().is_ok_and(|exists| !exists);
    is_missing(KEY) && (is_missing(DEFAULT_PATH) || is_example(Path::new(DEFAULT_PATH)))
}

fn is_example(path: &Path) -> bool {
    path == Path::new(DEFAULT_PATH) && fs::read(path).is_ok_and(|content| content == EXAMPLE)
}
