//! The daemon's TCP ports. The VIPs need none of them, so the daemon waits for a port that another
//! program has.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::connection_limit::LimitedListener;
use rendezvip_types::failure::Failure;

/// Pause between two attempts to get a port.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Listens on the address in `field` of the node configuration.
pub fn listen(field: &str, address: SocketAddr) -> Result<TcpListener, Failure> {
    let explain = |error: io::Error| cannot_listen(field, address, &error);
    let listener = TcpListener::bind(address).map_err(explain)?;
    listener.set_nonblocking(true).map_err(explain)?;
    Ok(listener)
}

/// The error for an address that the daemon did not get.
pub fn cannot_listen(field: &str, address: SocketAddr, reason: &dyn std::fmt::Display) -> Failure {
    let message = format!("cannot listen on {address} ({field}): {reason}");
    let help = format!(
        "`{field}:` in the node configuration sets the address; `ss -ltnp` shows which program \
         uses it"
    );
    Failure::new("RV0602", message, help)
}

/// The socket beside the control socket that serves HTTP while the daemon lacks its port.
pub fn substitute_path(control: &Path) -> PathBuf {
    let mut path = control.as_os_str().to_owned();
    path.push(".http");
    path.into()
}

/// A port that the daemon has, or waits for.
pub(super) struct Port {
    field: &'static str,
    address: SocketAddr,
    listener: Option<TcpListener>,
}

impl Port {
    /// Makes the first attempt, and logs its failure.
    pub(crate) fn open(field: &'static str, address: SocketAddr) -> Self {
        let listener = listen(field, address).inspect_err(|failure| {
            tracing::error!(
                error = failure.message,
                help = failure.help,
                "the node serves its VIPs without this port, and keeps trying to get it (RV0602)"
            );
        });
        Self { field, address, listener: listener.ok() }
    }

    /// Whether the first attempt failed.
    pub(crate) fn is_missing(&self) -> bool {
        self.listener.is_none()
    }

    /// Waits until the daemon has the port.
    pub(crate) async fn listener(mut self, max_connections: usize) -> LimitedListener {
        loop {
            if let Some(listener) = self.listener.take()
                && let Ok(limited) = LimitedListener::new(listener, max_connections)
            {
                return limited;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.listener = listen(self.field, self.address).ok();
            if self.listener.is_some() {
                tracing::info!(address = %self.address, "the node now listens on this address");
            }
        }
    }
}
