//! Errors of the host: the kernel refuses an operation.
//!
//! In: an operation, its object, the errno. Out: [`HostError`] with a stable code and a remedy. Not
//! here: the reaction of the node (`engine`), the checks of a host before a start (`doctor`).

use std::io;

use nix::errno::Errno;
use thiserror::Error;

/// The kinds of errors. Each has a stable code and a section in `docs/errors.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostCode {
    /// The interface does not exist here (yet).
    InterfaceMissing,
    /// Another program listens on the port.
    PortInUse,
    /// CAP_NET_ADMIN is missing.
    NoNetAdmin,
    /// CAP_NET_RAW is missing.
    NoNetRaw,
    /// The kernel has no nf_tables, or no egress hook for network devices.
    NoNfTables,
    /// The kernel has nf_tables, but not what the fence needs of it.
    NoFence,
    /// IPv6 is disabled on the interface or the host.
    Ipv6Disabled,
    /// Another running process owns the fence.
    FenceOwned,
    /// The cleanup helper cannot be started, or has died.
    CleanupHelper,
    /// Any other refusal of the kernel.
    Refused,
}

impl HostCode {
    /// The stable code.
    pub(crate) const fn code(self) -> &'static str {
        match self {
            Self::InterfaceMissing => "RV0301",
            Self::PortInUse => "RV0302",
            Self::NoNetAdmin => "RV0303",
            Self::NoNetRaw => "RV0304",
            Self::NoNfTables => "RV0305",
            Self::NoFence => "RV0306",
            Self::Ipv6Disabled => "RV0307",
            Self::FenceOwned => "RV0308",
            Self::CleanupHelper => "RV0309",
            Self::Refused => "RV0310",
        }
    }

    /// The remedy, for the operator.
    pub(crate) const fn help(self) -> &'static str {
        match self {
            Self::InterfaceMissing => {
                "check the name with `ip link`; the node is not eligible there until the interface appears"
            }
            Self::PortInUse => {
                "find who holds it with `ss -lunp`; is another rendezvip running? `gossip.bind` sets the port"
            }
            Self::NoNetAdmin => {
                "give the service CAP_NET_ADMIN (systemd: AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW), or run it as root"
            }
            Self::NoNetRaw => {
                "give the service CAP_NET_RAW (systemd: AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW), or run it as root"
            }
            Self::NoNfTables => {
                "load nf_tables (`modprobe nf_tables`), or use a kernel with CONFIG_NF_TABLES_NETDEV; until then this node \
                 votes and serves no VIP, because nothing would silence it if it hung"
            }
            Self::NoFence => {
                "use Linux 5.16 or newer, or install the rest of the kernel's modules (nft_fwd_netdev); until then this node \
                 votes and serves no VIP"
            }
            Self::Ipv6Disabled => {
                "set net.ipv6.conf.INTERFACE.disable_ipv6=0 (and `all`), or take the IPv6 addresses from the pools \
                 that select this node"
            }
            Self::FenceOwned => {
                "another rendezvip on this host owns the nftables table `rendezvip`; stop it first \
                 (`nft list tables` shows the table, `systemctl status rendezvip` the service)"
            }
            Self::CleanupHelper => {
                "the daemon starts itself once more as its cleanup helper; check that /proc is mounted and the process limit"
            }
            Self::Refused => "`rendezvip doctor` checks this host and says what to fix",
        }
    }
}

/// An operation that the host refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("error[{}]: {}", .code.code(), self.message())]
pub struct HostError {
    /// The kind of error.
    pub code: HostCode,
    /// The operation, in words that follow "cannot".
    pub operation: &'static str,
    /// The operation's object: an interface, an address, a port, a table.
    pub object: String,
    /// The kernel's error number, if there is one.
    pub errno: Option<i32>,
}

impl HostError {
    /// An error with this code.
    pub(crate) fn new(
        code: HostCode,
        operation: &'static str,
        object: impl Into<String>,
        errno: Option<i32>,
    ) -> Self {
        Self { code, operation, object: object.into(), errno }
    }

    /// The error of an operation that needs CAP_NET_ADMIN.
    pub(crate) fn admin(operation: &'static str, object: impl Into<String>, errno: i32) -> Self {
        let code = match errno {
            libc::EPERM | libc::EACCES => HostCode::NoNetAdmin,
            libc::ENODEV | libc::ENXIO => HostCode::InterfaceMissing,
            _ => HostCode::Refused,
        };
        Self::new(code, operation, object, Some(errno))
    }

    /// The error of an operation that needs CAP_NET_RAW.
    pub(crate) fn raw(operation: &'static str, object: impl Into<String>, errno: i32) -> Self {
        let mut error = Self::admin(operation, object, errno);
        if error.code == HostCode::NoNetAdmin {
            error.code = HostCode::NoNetRaw;
        }
        error
    }

    /// The error of binding a port.
    pub fn bind(object: impl Into<String>, error: &io::Error) -> Self {
        let code = match error.raw_os_error() {
            Some(libc::EADDRINUSE) => HostCode::PortInUse,
            _ => HostCode::Refused,
        };
        Self::new(code, "listen on", object, error.raw_os_error())
    }

    /// The error without its code.
    pub(crate) fn message(&self) -> String {
        let what = format!("cannot {} {}", self.operation, self.object);
        match self.errno.map(Errno::from_raw) {
            Some(errno) => format!("{what}: {} ({errno:?})", errno.desc()),
            None => what,
        }
    }

    /// The remedy, for the operator.
    pub(crate) const fn help(&self) -> &'static str {
        match self {
            Self { code: HostCode::Refused, errno: Some(libc::EADDRNOTAVAIL), .. } => {
                "`ip address` shows the addresses of this host; `gossip.bind` sets the one to listen on"
            }
            _ => self.code.help(),
        }
    }
}

/// The errno of an I/O error, or EIO where it carries none.
pub(crate) fn errno(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or(libc::EIO)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages of the other codes come from real kernels
    /// (`tests/lab/netns/operation/errors.rs`).
    #[test]
    fn missing_fence_is_in_the_manual() {
        let manual = include_str!("../../../../docs/errors.md");
        let object =
            "this kernel: its nftables have neither egress hooks nor all that replaces them";
        for error in [
            HostError::new(HostCode::NoNfTables, "open", "the fence", Some(libc::EOPNOTSUPP)),
            HostError::new(HostCode::NoFence, "silence a hung node on", object, None),
        ] {
            let shown = format!("{error}\n  = help: {}\n", error.help());
            assert!(manual.contains(&shown), "the manual does not contain:\n{shown}");
        }
    }

    #[test]
    fn missing_capability_has_its_code() {
        assert_eq!(HostError::admin("x", "y", libc::EPERM).code, HostCode::NoNetAdmin);
        assert_eq!(HostError::raw("x", "y", libc::EACCES).code, HostCode::NoNetRaw);
        assert_eq!(HostError::raw("x", "y", libc::ENXIO).code, HostCode::InterfaceMissing);
    }
}
