//! Writes the scripts that tests run.

use std::path::Path;
use std::process::Command;

/// Creates an executable file with this text.
///
/// A child process writes the file. If the test opened it, another thread could fork at that
/// moment. That thread's child would keep the file open for writing until its own `exec`, and the
/// script would fail with ETXTBSY meanwhile (execve(2)).
pub(crate) fn write(path: impl AsRef<Path>, text: impl AsRef<str>) {
    let path = path.as_ref();
    let status = Command::new("/bin/sh")
        .args(["-c", r#"printf %s "$2" > "$1" && chmod 755 "$1""#, "sh"])
        .arg(path)
        .arg(text.as_ref())
        .status()
        .expect("the host has a shell");
    assert!(status.success(), "cannot write {}", path.display());
}
