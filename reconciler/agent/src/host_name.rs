//! The node's name, which is the host's name unless the node configuration has another.
//!
//! In: the host's name, whether the desired state declares this node. Out: the node's name, and
//! whether the daemon must start again under another one. Not here: the new start (`cli`).
//!
//! Many hosts are called `localhost` until DHCP or cloud-init names them, which may happen after
//! the daemon has started.

use std::time::Duration;

use crate::shared::state::SharedState;
use crate::system::cannot_run::CannotRun;
use crate::system::clock;
use rendezvip_manifest::agent_file::AgentFile;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Time between two looks at the host's name.
const INTERVAL: Duration = Duration::from_secs(1);

fn host_name() -> String {
    nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// This node's name: `node` in its own file, else the host name in lower case.
pub fn node_name(file: &AgentFile) -> Result<NodeName, CannotRun> {
    let host = host_name();
    file.node_name(&host).map_err(|error| {
        let message = format!("the host name `{host}` cannot be a node's name: {error}");
        Failure::new("RV0510", message, "set `node:` in the node configuration").into()
    })
}

/// Watches for another host name.
#[derive(Debug)]
pub(crate) struct HostNameWatch {
    /// The host's name at the start; `None` if the node configuration names the node.
    me: Option<NodeName>,
    look_at: Instant,
    /// The new name that was logged last.
    logged: Option<NodeName>,
}

impl HostNameWatch {
    /// Watches the host's name if the node `me` has it.
    pub(crate) fn new(file: &AgentFile, me: &NodeName) -> Self {
        Self { me: file.node.is_none().then(|| me.clone()), look_at: clock::now(), logged: None }
    }

    /// Whether the daemon must start again, because the host has another name and no node is
    /// declared by the old one. A declared node keeps its name, and its VIPs, while it runs.
    pub(crate) fn must_start_again(&mut self, shared: &SharedState) -> bool {
        let now = clock::now();
        let Some(me) = &self.me else { return false };
        if now < self.look_at {
            return false;
        }
        self.look_at = now + INTERVAL;
        let Ok(name) = NodeName::new(&host_name().to_lowercase()) else { return false };
        if name == *me || self.logged.as_ref() == Some(&name) {
            return false;
        }
        if shared.is_declared() {
            tracing::warn!(node = %me, host = %name, "the host name changed, and the node takes the new name at its next start; set `node` in the node configuration to keep the current one");
            self.logged = Some(name);
            return false;
        }
        tracing::info!(node = %me, host = %name, "the host name changed; the daemon restarts with the new node name");
        true
    }
}
