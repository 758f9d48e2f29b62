//! `rendezvip purge --all`: stops this host's node, and deletes the files that `init` gave it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::install::EXAMPLE;
use super::join_file::{GIT_FILES, MANIFESTS};
use super::system::{self, CONFIG, KEY, SERVICE, SOURCE, STATE, UNITS, failure, systemctl};
use super::{bare, custom_files};
use crate::shared::node_client::node_file;
use crate::shared::root_scripts;
use rendezvip_agent::host::lifecycle::purge::purge;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_import::command_file;
use rendezvip_manifest::agent_file::{AgentFile, DEFAULT_PATH, parse_agent};
use rendezvip_types::failure::Failure;

/// The units that run beside the daemon. Unlike a name, a pattern may match nothing.
const OTHER_UNITS: [&str; 4] = [
    "rendezvip-shutdown.*",
    "rendezvip-pools.*",
    "rendezvip-pool@*.target",
    "rendezvip-pool-state@*.service",
];

/// The parts of this host's node. All their paths are fixed, and in directories of root.
pub(crate) struct Removal {
    agent: AgentFile,
    imported_units: Vec<String>,
    /// The node configuration is the last, because a second run needs it.
    files: Vec<PathBuf>,
}

impl Removal {
    /// Finds the parts, and changes nothing.
    pub(crate) fn prepare() -> Result<Self, CannotRun> {
        system::act_as_root()?;
        system::require_systemd("stop the daemon, run `rendezvip purge`, and delete its files")?;
        let agent = if Path::new(DEFAULT_PATH).exists() {
            node_file(Path::new(DEFAULT_PATH))?
        } else {
            parse_agent(EXAMPLE, DEFAULT_PATH).map_err(CannotRun::File)?
        };
        let imported_units: Vec<String> =
            root_scripts::installed_units().into_iter().map(|(name, ..)| name).collect();
        let mut files = vec![KEY.into(), Path::new(SOURCE).join(MANIFESTS)];
        files.extend(imported_units.iter().map(|name| Path::new(UNITS).join(name)));
        files.extend(imported_units.iter().map(|name| command_file::path(name)));
        let others = ["id_ed25519.pub", "acquired", "released", "node.yaml"];
        for name in GIT_FILES.map(|(name, _)| name).into_iter().chain(others) {
            files.push(Path::new(CONFIG).join(name));
        }
        files.retain(|path| path.symlink_metadata().is_ok());
        Ok(Self { agent, imported_units, files })
    }

    /// The text before the confirmation.
    pub(crate) fn warning(&self) -> String {
        let mut text = "This stops the node, ends its connections, and deletes:\n".to_owned();
        for path in &self.files {
            text += &format!("  {}\n", path.display());
        }
        if bare::is_installed() {
            text += "  the service that `init` installed\n";
        }
        text + "  " + STATE
    }

    /// Removes the node, and returns the text for the user.
    pub(crate) fn run(&self) -> Result<String, CannotRun> {
        self.stop()?;
        purge(&self.agent)?;
        // `remove_dir_all` follows no link, not even one that appears meanwhile.
        for directory in [STATE, "/run/rendezvip-pools"] {
            if let Err(error) = fs::remove_dir_all(directory)
                && ![ErrorKind::NotFound, ErrorKind::ResourceBusy].contains(&error.kind())
            {
                let message = format!("cannot delete {directory}: {error}");
                return Err(failure(message, "delete it, and run the command again").into());
            }
        }
        if bare::is_installed() {
            system::remove(&Path::new(UNITS).join("multi-user.target.wants").join(SERVICE))?;
            bare::remove_service()?;
        }
        self.files.iter().try_for_each(|path| system::remove(path))?;
        let _ = fs::remove_dir(SOURCE);
        let _ = fs::remove_dir(CONFIG);
        systemctl(&["daemon-reload"])?;
        // A unit that the stop has interrupted would stay in `systemctl --failed`.
        systemctl(&["reset-failed", "rendezvip*"])?;
        Ok(self.summary())
    }

    fn stop(&self) -> Result<(), Failure> {
        if systemctl(&["show", "--property=LoadState", "--value", SERVICE])? != "not-found" {
            systemctl(&["stop", SERVICE])?;
            // The cleanup helper outlives a stop while a connection is open. Usually it has ended.
            let _ = systemctl(&["kill", "--signal=KILL", SERVICE]);
        }
        systemctl(&[&["stop"], &OTHER_UNITS[..]].concat())?;
        for unit in &self.imported_units {
            systemctl(&["disable", "--now", unit])?;
        }
        Ok(())
    }

    fn summary(&self) -> String {
        let mut text = "purged: this host is no longer a node\n".to_owned();
        for kept in [Path::new(CONFIG), &self.agent.state_dir] {
            if fs::read_dir(kept).is_ok_and(|mut entries| entries.next().is_some()) {
                text += &format!("Kept the other files in {}.\n", kept.display());
            }
        }
        text += &custom_files::listing(
            "Kept your own units and drop-ins. Disable or delete those that need rendezvip:",
            custom_files::units(&[]),
        );
        text += &custom_files::listing(
            "Kept these keys and settings, which the node used:",
            custom_files::credentials(&self.agent),
        );
        let sudo = system::sudo();
        let step = if bare::has_package() {
            "remove its package".to_owned()
        } else if bare::has_archive() {
            "delete the archive's files in /usr/local".to_owned()
        } else {
            format!("run `{sudo}rm {} && {sudo}userdel rendezvip`", bare::BINARY)
        };
        text + &format!("To uninstall rendezvip too, {step}.\n")
    }
}
