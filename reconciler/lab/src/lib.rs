//! Runs real daemons in network namespaces, for `rendezvip lab` and `import --try`.
//!
//! [`testbed::Namespaces`] is the central type: the hosts of any cluster on private networks, with
//! clients that measure what each fault costs. `story`, `rehearsal` and `screen` play faults on it.
//! `simulated` is the lab for machines that deny namespaces.
//!
//! Nothing here runs in production, and no daemon depends on this crate.

pub mod bystander;
pub mod cables;
pub mod client;
pub mod connections;
pub mod damage;
pub mod faults;
pub mod frame;
mod interrupts;
pub mod kept;
pub mod link;
pub mod local_routes;
pub mod namespace;
pub mod narrator;
mod owners;
mod pace;
pub mod rehearsal;
pub mod repository;
pub mod screen;
pub mod simulated;
pub mod stalls;
pub mod story;
pub mod testbed;

use std::fmt;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrLike, recvmsg};
use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};

use rendezvip_status::WallTime;
use rendezvip_types::time::Instant;

/// An error that ends the lab.
#[derive(Debug)]
pub enum LabError {
    /// RV0380: this host does not let this user create namespaces.
    Denied(namespace::Denied),
    /// RV0381: a step failed, because the kernel does not allow or support it.
    Step {
        /// The step, as in "add the bridge `lan0`".
        what: String,
        /// The error of the kernel.
        source: io::Error,
    },
}

impl LabError {
    /// The stable code, as in docs/errors.md.
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::Denied(_) => "RV0380",
            Self::Step { .. } => "RV0381",
        }
    }
}

impl fmt::Display for LabError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error[{}]: ", self.code())?;
        match self {
            Self::Denied(denied) => denied.fmt(f),
            Self::Step { what, source } => write!(f, "the lab could not {what}: {source}"),
        }
    }
}

impl std::error::Error for LabError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Denied(_) => None,
            Self::Step { source, .. } => Some(source),
        }
    }
}

/// Adds the failed step to an error.
pub trait Step<T> {
    /// Returns the same result, with `what` in its error.
    fn step(self, what: impl FnOnce() -> String) -> Result<T, LabError>;
}

impl<T, E: Into<io::Error>> Step<T> for Result<T, E> {
    fn step(self, what: impl FnOnce() -> String) -> Result<T, LabError> {
        self.map_err(|source| LabError::Step { what: what(), source: source.into() })
    }
}

/// The wall clock, which also gives the kernel's packet timestamps. All of a lab is one machine.
pub fn now() -> Instant {
    match clock_gettime(ClockId::CLOCK_REALTIME) {
        Ok(time) => stamp(time.tv_sec(), time.tv_nsec()),
        Err(error) => unreachable!("every Linux has CLOCK_REALTIME: {error}"),
    }
}

/// With this `commitInterval`, each event of a lab gets a commit of its own.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The line of a node configuration for [`COMMIT_INTERVAL`].
fn quick_commits() -> String {
    format!("status: {{git: {{commitInterval: {}s}}}}\n", COMMIT_INTERVAL.as_secs())
}

/// The date of a commit that is made now.
fn wall_time() -> WallTime {
    WallTime::from_millis(now().as_micros() / 1_000)
}

/// Length, sender and kernel timestamp of the next packet at a socket with SO_TIMESTAMPNS.
fn receive<S: SockaddrLike>(
    socket: &OwnedFd,
    buffer: &mut [u8],
) -> Option<(usize, Option<S>, Instant)> {
    loop {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = cmsg_space!(TimeSpec);
        match recvmsg::<S>(
            socket.as_raw_fd(),
            &mut slices,
            Some(&mut control),
            MsgFlags::MSG_DONTWAIT,
        ) {
            Ok(message) => {
                let at = message.cmsgs().ok().and_then(|mut all| {
                    all.find_map(|one| match one {
                        ControlMessageOwned::ScmTimestampns(at) => {
                            Some(stamp(at.tv_sec(), at.tv_nsec()))
                        }
                        _ => None,
                    })
                });
                return Some((message.bytes, message.address, at.unwrap_or_else(now)));
            }
            Err(Errno::EINTR) => {}
            Err(_) => return None,
        }
    }
}

fn stamp(seconds: i64, nanos: i64) -> Instant {
    Instant::from_micros(seconds.unsigned_abs() * 1_000_000 + nanos.unsigned_abs() / 1_000)
}
