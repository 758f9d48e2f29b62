//! The package or binary that the playbook installs on the nodes.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::glibc;

/// The file to install, by its absolute path.
#[derive(Debug)]
pub(super) enum Software {
    Package(PathBuf),
    /// The binary that runs `init`.
    Binary(PathBuf),
}

impl Software {
    pub(super) fn package(&self) -> Option<&Path> {
        match self {
            Self::Package(path) => Some(path),
            Self::Binary(_) => None,
        }
    }

    /// A paragraph about a binary that may not start on the nodes.
    pub(super) fn warning(&self) -> Option<String> {
        let Self::Binary(path) = self else { return None };
        let version = glibc::needed_by(path)?;
        Some(format!(
            "The nodes' binary needs glibc {version} or newer, so it does not start on an older \
             distribution.\nCheck `ldd --version` there. The packages and the archive have a \
             static binary; see docs/install.md."
        ))
    }
}

/// The version for `node_version`: that of the package if this host can read it, or else that of
/// this binary.
pub(super) fn version_to_pin(package: Option<&Path>) -> String {
    package.and_then(package_version).unwrap_or_else(|| env!("CARGO_PKG_VERSION").to_owned())
}

/// The version of a package without its release number, if this host has the program that reads it.
pub(super) fn package_version(package: &Path) -> Option<String> {
    let (program, options) = if package.extension()? == "rpm" {
        ("rpm", ["-qp", "--queryformat=%{VERSION}"])
    } else {
        ("dpkg-deb", ["--show", "--showformat=${Version}"])
    };
    let output =
        Command::new(program).args(options).arg(package).stdin(Stdio::null()).output().ok()?;
    if !output.status.success() {
        return None;
    }
    let full = String::from_utf8_lossy(&output.stdout);
    let (version, _release) = full.rsplit_once('-').unwrap_or((&full, ""));
    Some(version.to_owned())
}
