//! The home folder for the host's git and ssh. It contains their whole configuration, besides the
//! administrator's.
//!
//! In: a [`Remote`]. Out: a folder with `.gitconfig`, `ssh_config` and links to the files of the
//! remote, and the command that runs git in it. Not here: the arguments of git (`transport`),
//! passwords (`credentials`).
//!
//! ```text
//!  HOME/.gitconfig ──▶ git ──▶ ssh -F ssh_config
//!      │ includes                     │ includes
//!  /etc/rendezvip/gitconfig     /etc/rendezvip/ssh_config
//! ```
//!
//! ssh ignores `$HOME`, and jump hosts use the same `-F` file but no options of the command line.
//! So all options are in that file, with paths relative to the folder in which git and ssh run. No
//! path needs quotes for a shell.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::IntoRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use git2::Repository;
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::credentials::{self, Credentials};
use super::{program, server_address};
use rendezvip_manifest::agent_file::Remote;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::git_url::{GitUrl, Scheme};

/// The administrator's configuration of agents, jump hosts and credential helpers, in the node's
/// configuration folder.
const GIT_SETTINGS: &str = "gitconfig";
const SSH_SETTINGS: &str = "ssh_config";

/// The folder that the parent passes in `HOME`.
pub(crate) fn folder() -> PathBuf {
    std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from)
}

/// A `git` command for the mirror that can reach `remote`, and the URL for its arguments, which
/// contains no password.
pub(crate) fn git(repository: &Repository, remote: &Remote) -> Result<(Command, String), Problem> {
    let home = folder();
    let failed = |error: io::Error| {
        Problem::new(
            Code::HelperFailed,
            format!("cannot write the settings of git to {}: {error}", home.display()),
        )
    };
    let (url, credentials) = Credentials::of(remote).map_err(failed)?;
    let nothing = home.join("nothing");
    std::fs::create_dir_all(&nothing).map_err(failed)?;
    let settings = remote.settings_dir.join(GIT_SETTINGS);
    let mut for_git = git_config(&settings, credentials.is_some());
    let mut for_ssh = ssh_config(&remote.settings_dir, &remote.url);
    if let Some(server) = server_address::fallback() {
        for_git += &server.git_config(remote);
        for_ssh += &server.ssh_config();
    }
    write(&home.join(".gitconfig"), &for_git).map_err(failed)?;
    write(&home.join("ssh_config"), &for_ssh).map_err(failed)?;
    let key = &remote.ssh_key_file;
    // An unreadable key is reported when the server asks for one.
    let usable = private_key(key).unwrap_or_else(|_| key.clone());
    link(&home.join("known_hosts"), &remote.known_hosts_file).map_err(failed)?;
    link(&home.join("identity"), &usable).map_err(failed)?;
    link(&home.join("identity-cert.pub"), &certificate(key)).map_err(failed)?;

    let mut git = program::command("git");
    git.current_dir(&home)
        .env("GIT_DIR", repository.path())
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_TERMINAL_PROMPT", "0")
        // This excludes `ext::` and all other URLs that contain a command.
        .env("GIT_ALLOW_PROTOCOL", "file:http:https:ssh")
        .env("GIT_SSH_COMMAND", "ssh -F ssh_config")
        .env("GIT_SSH_VARIANT", "ssh");
    if let Some(file) = &remote.ca_file {
        // Without its own folder, curl would still trust the authorities of the system.
        git.env("GIT_SSL_CAINFO", file).env("GIT_SSL_CAPATH", &nothing);
    }
    if let Some(proxy) = &remote.proxy {
        git.env_remove("no_proxy").env_remove("NO_PROXY").env("http_proxy", proxy);
        git.env("https_proxy", proxy).env("HTTPS_PROXY", proxy);
    }
    if let Some(credentials) = credentials {
        git.env(credentials::FILE, credentials.file).env(credentials::SERVER, credentials.server);
    }
    Ok((git, url))
}

/// `settings` is the administrator's file. It comes first, so the settings below have priority, and
/// it may be missing.
fn git_config(settings: &Path, has_credentials: bool) -> String {
    let mut text = format!("[include]\n\tpath = \"{}\"\n", settings.display());
    // A repository on this host may belong to another user. The node configuration names it, so it
    // is trusted. If git starts a second process for the other side, it reads this setting only
    // from a file.
    text += "[safe]\n\tdirectory = *\n";
    // Hooks of a repository on this host are for its owner. The mirror has none. It is repacked
    // explicitly.
    text += "[core]\n\thooksPath = /dev/null\n[gc]\n\tauto = 0\n[maintenance]\n\tauto = false\n[receive]\n\tautogc = false\n";
    if has_credentials {
        // The empty value removes the credential helpers of the administrator.
        let process = std::process::id();
        let command = super::protocol::COMMAND;
        text += &format!("[credential]\n\thelper =\n\thelper = /proc/{process}/exe {command}\n");
    }
    text
}

/// The host of an ssh URL that names no user.
fn host_without_user(url: &str) -> Option<&str> {
    let url = GitUrl::new(url);
    if url.scheme() != Scheme::Ssh || url.credentials().is_some() {
        return None;
    }
    let host = url.host();
    // Any other text would be a pattern.
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ".-_:".contains(letter);
    (!host.is_empty() && host.chars().all(is_plain)).then_some(host)
}

/// ssh uses the first value of an option (ssh_config(5)), so these options have priority over the
/// administrator's file.
fn ssh_config(settings_dir: &Path, url: &str) -> String {
    // Forges expect this user. Jump hosts have their own.
    let user =
        host_without_user(url).map(|host| format!("Host {host}\n\tUser git\n")).unwrap_or_default();
    format!(
        "Host *\n\
         \tBatchMode yes\n\
         \tStrictHostKeyChecking yes\n\
         \tUserKnownHostsFile known_hosts\n\
         \tGlobalKnownHostsFile /dev/null\n\
         \tUpdateHostKeys no\n\
         \tControlMaster no\n\
         \tControlPath none\n\
         Include \"{}\"\n\
         {user}\
         Host *\n\
         \tIdentityFile identity\n\
         \tConnectTimeout 10\n\
         \tLogLevel ERROR\n",
        settings_dir.join(SSH_SETTINGS).display()
    )
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

/// Creates or replaces `link`.
fn link(link: &Path, target: &Path) -> io::Result<()> {
    match std::fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    symlink(target, link)
}

/// The path where ssh looks for the certificate of a key.
fn certificate(key: &Path) -> PathBuf {
    let mut name = key.as_os_str().to_owned();
    name.push("-cert.pub");
    name.into()
}

/// The path of a private key that ssh accepts. ssh refuses keys that other users can read, keys
/// with Windows line ends, and keys without a final line end. Other programs accept them, so they
/// get a corrected copy in memory.
pub(crate) fn private_key(path: &Path) -> io::Result<PathBuf> {
    let mode = std::fs::metadata(path)?;
    let text = std::fs::read(path)?;
    let is_private =
        mode.uid() != nix::unistd::geteuid().as_raw() || mode.permissions().mode() & 0o077 == 0;
    if is_private && text.ends_with(b"\n") && !text.contains(&b'\r') {
        return Ok(path.to_owned());
    }
    let mut text: Vec<u8> = text.into_iter().filter(|byte| *byte != b'\r').collect();
    text.push(b'\n');
    in_memory(&text)
}

/// Creates a file that only this user can read, and that disappears with this process.
pub(crate) fn in_memory(content: &[u8]) -> io::Result<PathBuf> {
    let mut file = File::from(memfd_create(c"rendezvip", MFdFlags::MFD_CLOEXEC)?);
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(content)?;
    // Other processes open the file by this path, so it stays open.
    Ok(format!("/proc/{}/fd/{}", std::process::id(), file.into_raw_fd()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_without_user_logs_in_as_git() {
        for (url, host) in [
            ("ssh://git.example/vips.git", Some("git.example")),
            ("ssh://git.example:2222/vips.git", Some("git.example")),
            ("ssh://[fd99::1]:2222/vips.git", Some("fd99::1")),
            ("git.example:vips.git", Some("git.example")),
            ("[fd99::1]:vips.git", Some("fd99::1")),
            ("ssh://me@git.example/vips.git", None),
            ("me@git.example:vips.git", None),
            ("https://git.example/vips.git", None),
            ("/srv/vips.git", None),
            ("*:vips.git", None),
        ] {
            assert_eq!(host_without_user(url), host, "{url}");
            let config = ssh_config(Path::new("/etc/rendezvip"), url);
            assert_eq!(config.contains("User git"), host.is_some(), "{config}");
        }
        // The administrator's file comes first, so it can name another user.
        let config = ssh_config(Path::new("/etc/rendezvip"), "git.example:vips.git");
        assert!(config.find("Include") < config.find("Host git.example\n\tUser git\n"), "{config}");
    }
}
