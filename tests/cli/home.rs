//! A scratch directory in which tests run shell commands as an operator would.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

/// An empty home directory.
pub(crate) struct Home(TempDir);

impl Home {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().expect("a scratch directory"))
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    pub(crate) fn mode(&self, path: &str) -> u32 {
        fs::metadata(self.path(path)).expect("it exists").permissions().mode() & 0o777
    }

    /// A shell with the binary in its PATH, and a umask that hides nothing.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let binaries =
            Path::new(env!("CARGO_BIN_EXE_rendezvip")).parent().expect("a directory").display();
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("umask 0; {script}")])
            .current_dir(self.0.path())
            .stdin(Stdio::null());
        shell.env("PATH", format!("{binaries}:{}", std::env::var("PATH").unwrap_or_default()));
        shell.env("HOME", self.0.path()).env_remove("XDG_CONFIG_HOME");
        for role in ["AUTHOR", "COMMITTER"] {
            shell
                .env(format!("GIT_{role}_NAME"), "operator")
                .env(format!("GIT_{role}_EMAIL"), "operator@example.org");
        }
        shell
    }

    pub(crate) fn run(&self, script: &str) -> String {
        let Output { status, stdout, stderr } = self.shell(script).output().expect("a shell runs");
        assert!(status.success(), "{script}: {}{}", text(&stdout), text(&stderr));
        text(&stdout)
    }

    /// All paths, with the content of those that are files.
    pub(crate) fn files(&self) -> BTreeMap<String, Option<Vec<u8>>> {
        self.run("find .")
            .lines()
            .map(|path| (path.to_owned(), fs::read(self.path(path)).ok()))
            .collect()
    }
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
