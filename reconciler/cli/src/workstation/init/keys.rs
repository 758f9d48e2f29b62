//! The secrets of a new cluster, and the host keys of its git server.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::creation::{self, Creation};
use super::remote::{Remote, Transport};
use super::settings::Settings;
use crate::anywhere::keygen;
use rendezvip_agent::disk::text_file;
use rendezvip_agent::system::foreign_text;
use rendezvip_types::failure::Failure;

pub(super) const GOSSIP_KEY: &str = "gossip.key";
pub(super) const DEPLOY_KEY: &str = "id_ed25519";
pub(super) const TOKEN: &str = "token";

/// Creates the keys. Returns the public deploy key, if the nodes fetch over ssh.
pub(super) fn create(
    settings: &Settings,
    creation: &mut Creation,
) -> Result<Option<String>, Failure> {
    let keys = &settings.keys;
    creation.directory(keys, 0o700)?;
    creation.file(&keys.join(GOSSIP_KEY), &format!("{}\n", keygen::new_line()?), 0o600)?;
    let kubeconfig = if settings.kubernetes.is_some() { "/kubeconfig\n" } else { "" };
    // Some people keep their home directory in git.
    creation.file(
        &keys.join(".gitignore"),
        &format!("/{GOSSIP_KEY}\n/{DEPLOY_KEY}\n/{TOKEN}\n{kubeconfig}"),
        0o600,
    )?;
    let Some(remote) = &settings.remote else { return Ok(None) };
    match remote.transport {
        Transport::Ssh { .. } => {
            deploy_key(&keys.join(DEPLOY_KEY), remote, settings.cluster.as_str(), creation)
                .map(Some)
        }
        Transport::Https => creation.file(&keys.join(TOKEN), "", 0o600).map(|()| None),
        Transport::Path => Ok(None),
    }
}

/// Creates an ssh key for the cluster or node of this name, and returns its public part.
pub(super) fn deploy_key(
    private: &Path,
    remote: &Remote,
    name: &str,
    creation: &mut Creation,
) -> Result<String, Failure> {
    let public = private.with_extension("pub");
    for path in [private, &public] {
        if path.symlink_metadata().is_ok() {
            return Err(creation::exists(path));
        }
        creation.adopt(path.to_owned());
    }
    let kind = if remote.needs_rsa() { "rsa" } else { "ed25519" };
    let mut keygen = Command::new("ssh-keygen");
    keygen
        .args(["-q", "-t", kind, "-N", "", "-C", &format!("rendezvip-{name}"), "-f"])
        .arg(private);
    output(&mut keygen).map_err(|why| {
        ssh_failure("cannot create the deploy key", &why, "install openssh-client")
    })?;
    let key = fs::read_to_string(&public).map_err(|error| creation::unwritable(&public, &error))?;
    Ok(key.trim_end().to_owned())
}

/// The host keys of the git server, if the nodes fetch over ssh.
pub(super) fn known_hosts(
    remote: Option<&Remote>,
    file: Option<&Path>,
) -> Result<Option<String>, Failure> {
    let Some(Transport::Ssh { host, port }) = remote.map(|remote| &remote.transport) else {
        return Ok(None);
    };
    let found = match file {
        // The file may name other servers, which do not belong in the repository.
        Some(file) => {
            let name = if *port == 22 { host.clone() } else { format!("[{host}]:{port}") };
            output(Command::new("ssh-keygen").args(["-F", &name, "-f"]).arg(file))
        }
        None => output(Command::new("ssh-keyscan").args(["-p", &port.to_string(), "--", host])),
    };
    let keys = found
        .map(|text| text.split_inclusive('\n').filter(|line| !line.starts_with('#')).collect());
    let help = "check the URL, or name a file with the server's host keys: --known-hosts FILE";
    keys.map(Some).map_err(|why| {
        ssh_failure(&format!("cannot get the host keys of {host}, port {port}"), &why, help)
    })
}

/// One line for each key of a known_hosts file.
pub(super) fn fingerprints(known_hosts: &Path) -> Result<String, Failure> {
    let help = "install openssh-client, and check the file of --known-hosts";
    let failed = |why: String| ssh_failure("cannot read the host keys", &why, help);
    let text = text_file::read(known_hosts).map_err(|error| failed(error.to_string()))?;
    // ssh-keygen skips lines with a marker such as `@cert-authority`, so they are shown in full.
    let (marked, plain): (Vec<&str>, Vec<&str>) =
        text.split_inclusive('\n').partition(|line| line.starts_with('@'));
    if plain.is_empty() && !marked.is_empty() {
        return Ok(marked.concat());
    }
    let listed = output(Command::new("ssh-keygen").arg("-lf").arg(known_hosts)).map_err(failed)?;
    Ok(listed + &marked.concat())
}

/// The command's stdout, or the reason why it failed.
fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let printed = foreign_text::filtered(&output.stderr, &[]);
    let reason = printed.lines().find(|line| !line.starts_with('#')).unwrap_or("no key found");
    Err(format!("{program}: {reason}"))
}

fn ssh_failure(what: &str, why: &str, help: &str) -> Failure {
    Failure::new("RV0682", format!("{what}: {why}"), help)
}
