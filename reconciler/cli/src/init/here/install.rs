//! Puts a node's files on this host, and starts its service. Without the package, the files have
//! the same places as with the Ansible role.

use std::fs;
use std::path::{Path, PathBuf};

use super::join_file::{HostFiles, JoinFile, MANIFESTS};
use super::node_config;
use super::system::{self, Access, UNITS, failure, systemctl};
use crate::init::creation::Creation;
use crate::init::vendored;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::agent_file::DEFAULT_PATH;
use rendezvip_core::name::NodeName;
use rendezvip_core::yaml::scalar;

const SOURCE: &str = "/etc/rendezvip/manifests";
const KEY: &str = "/etc/rendezvip/gossip.key";
const STATE: &str = "/var/lib/rendezvip";
const BINARY: &str = "/usr/local/bin/rendezvip";
const LIBEXEC: &str = "/usr/local/libexec/rendezvip";
const SERVICE: &str = "rendezvip.service";

/// The package's node configuration. Unchanged, it has nothing of the operator's.
const EXAMPLE: &[u8] = include_bytes!("../../../../../packaging/node.yaml");

/// The files and units of one node.
pub struct Installation {
    node: NodeName,
    files: Vec<HostFile>,
    /// The units to enable beside the daemon's.
    units: Vec<String>,
}

struct HostFile {
    path: PathBuf,
    content: Vec<u8>,
    /// The daemon's group gets a file that others may not read.
    mode: u32,
}

impl Installation {
    /// Lists the files that the host lacks, and fails if another file is in the way. Changes
    /// nothing.
    pub fn prepare(file: &JoinFile, node: &NodeName) -> Result<Self, Failure> {
        system::act_as_root()?;
        if !Path::new("/run/systemd/system").is_dir() {
            let help = "write the node configuration of docs/node.md, and start `rendezvip run`";
            return Err(failure("this host does not run systemd", help));
        }
        let mut new = Self { node: node.clone(), files: Vec::new(), units: Vec::new() };
        new.add(KEY, format!("{}\n", file.key), 0o600)?;
        if !Path::new(KEY).exists() && Path::new(STATE).join("phase").exists() {
            let message = format!("{STATE} has the state of an earlier node");
            return Err(failure(message, "stop that node, and remove the directory"));
        }
        new.add(&format!("{SOURCE}/{MANIFESTS}"), &*file.manifests, 0o644)?;
        new.add_host_files(file.hosts.get(node).unwrap_or(&HostFiles::default()))?;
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
            let help = "`rendezvip status` shows whether this host is a node; if it is none, move \
                        the file away";
            return Err(Failure::new("RV0681", message, help));
        }
        self.files.push(file);
        Ok(())
    }

    /// Imported commands may contain passwords, so other users cannot read them.
    fn add_host_files(&mut self, host: &HostFiles) -> Result<(), Failure> {
        let name = scalar(self.node.as_str());
        let plain = format!("apiVersion: rendezvip/v1\nkind: Agent\nnode: {name}\n");
        let (config, mode) = host.config.as_ref().map_or((&plain, 0o644), |text| (text, 0o640));
        let config = node_config::with_source(config, &format!("{{directory: {SOURCE}}}"))?;
        self.add(DEFAULT_PATH, config, mode)?;
        for (hook, script) in [("acquired", &host.acquired), ("released", &host.released)] {
            if let Some(script) = script {
                self.add(&format!("/etc/rendezvip/{hook}"), script.as_str(), 0o750)?;
            }
        }
        for (name, text) in &host.units {
            // systemd shows a unit to every user, whatever its mode.
            self.add(&format!("{UNITS}/{name}"), text.as_str(), 0o644)?;
            self.units.push(name.clone());
        }
        Ok(())
    }

    fn add_software(&mut self) -> Result<(), Failure> {
        let binary = fs::read("/proc/self/exe").map_err(|error| {
            failure(format!("cannot read this binary: {error}"), "install the package instead")
        })?;
        self.add(BINARY, binary, 0o755)?;
        for (name, text) in vendored::files_of_role() {
            match name {
                "follow-pools" => self.add(&format!("{LIBEXEC}/{name}"), text, 0o755)?,
                "needrestart.conf" => {
                    self.add("/etc/needrestart/conf.d/rendezvip.conf", text, 0o644)?;
                }
                unit => {
                    let text = text
                        .replace("/usr/bin/rendezvip", BINARY)
                        .replace("/usr/libexec/rendezvip", LIBEXEC);
                    self.add(&format!("{UNITS}/{unit}"), text, 0o644)?;
                }
            }
        }
        // The service comes last, because the next run takes it as proof of a whole installation.
        self.files.sort_by_key(|file| file.path.ends_with(SERVICE));
        Ok(())
    }

    /// Writes the files. A failure removes them again, together with those of `creation`.
    pub fn write(&self, mut creation: Creation) -> Result<(), Failure> {
        let user = system::daemon_user()?;
        for HostFile { path, content, mode } in &self.files {
            if let Some(parent) = path.parent() {
                creation.directory(parent, 0o755)?;
            }
            creation.adopt(path.clone());
            let owner = (path == Path::new(KEY)).then_some(user.uid.as_raw());
            let group = (mode & 0o007 == 0).then_some(user.gid.as_raw());
            system::put(path, content, Access { mode: *mode, owner, group })?;
        }
        creation.keep();
        for file in &self.files {
            println!("Wrote {}", file.path.display());
        }
        Ok(())
    }

    pub fn start(&self) -> Result<(), Failure> {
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

fn is_example(path: &Path) -> bool {
    path == Path::new(DEFAULT_PATH) && fs::read(path).is_ok_and(|content| content == EXAMPLE)
}
