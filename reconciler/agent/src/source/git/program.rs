//! Runs one program of the host, and reports progress to the daemon while it works.
//!
//! In: a command and its input. Out: [`Output`], or the missing package. Not here: the choice of
//! the program (`transport`, `signature`), time limits (the parent kills the process group).

use std::ffi::OsStr;
use std::io::{Read, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use super::activity::Activity;
use super::progress::{report_progress, ticker};
use crate::system::foreign_text::{filtered, password_of};
use rendezvip_manifest::agent_file::{AgentFile, Source, StatusTarget};
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::git_url::Scheme;

/// The variable in which a git command names its file of credentials.
pub(crate) const CREDENTIALS_FILE: &str = "RENDEZVIP_GIT_CREDENTIALS";

/// Maximum number of bytes that are kept of a program's output, from the end. A server can make git
/// print without limit.
const KEPT: usize = 256 << 10;

/// Interval between checks whether a silent program still works.
const LOOK: Duration = Duration::from_secs(1);

/// The programs that the daemon may need, with their Debian packages.
const PROGRAMS: [(&str, &str); 4] =
    [("git", "git"), ("ssh", "openssh-client"), ("ssh-keygen", "openssh-client"), ("gpgv", "gpgv")];

/// The programs that a node configuration requires and `path` does not contain, with their Debian
/// packages.
pub(crate) fn missing(file: &AgentFile, path: &OsStr) -> Vec<(&'static str, &'static str)> {
    let mut urls = Vec::new();
    let mut signs = false;
    let mut openpgp = false;
    if let Source::Git(git) = &file.source {
        urls.push(git.remote.git_url());
        signs |= git.verify.allowed_signers_file.is_some();
        openpgp |= git.verify.keyring_file.is_some();
    }
    if let Some(StatusTarget::Git(git)) = &file.status {
        urls.push(git.remote.git_url());
        signs |= git.signing_key_file.is_some();
    }
    let ssh = urls.iter().any(|url| url.scheme() == Scheme::Ssh);
    let is_needed = |program: &str| match program {
        "git" => !urls.is_empty(),
        "ssh" => ssh,
        "ssh-keygen" => signs,
        _ => openpgp,
    };
    let is_here =
        |program: &str| std::env::split_paths(path).any(|folder| folder.join(program).is_file());
    PROGRAMS.into_iter().filter(|(program, _)| is_needed(program) && !is_here(program)).collect()
}

/// The output of a program, and whether it exited with 0.
#[derive(Debug)]
pub(crate) struct Output {
    /// Whether the program exited with 0.
    pub is_success: bool,
    /// Standard output. After a failure it is a message too, so it has no passwords then.
    pub stdout: String,
    /// Standard error, without passwords.
    pub stderr: String,
}

/// A command that prints English messages and uses UTC.
pub(crate) fn command(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("LC_ALL", "C").env("TZ", "UTC");
    command
}

/// Runs `command` and waits for its end.
pub(crate) fn run(command: &mut Command, input: &[u8]) -> Result<Output, Problem> {
    let name = command.get_program().to_string_lossy().into_owned();
    let failed =
        |error: std::io::Error| Problem::new(Code::HelperFailed, not_started(&name, &error));
    let secrets = Vec::from_iter(password_for(command));
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().map_err(failed)?;
    let stdin = process.stdin.take();
    let stdout = process.stdout.take();
    let stderr = process.stderr.take();
    std::thread::scope(|scope| {
        let (running, ended) = channel();
        scope.spawn(move || watch(&ended));
        // If the program ends before it has read everything, its exit code tells the reason.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(input)));
        let stdout = scope.spawn(move || read(stdout));
        let stderr = read(stderr);
        let stdout = stdout.join().unwrap_or_default();
        let status = process.wait().map_err(failed)?;
        drop::<std::sync::mpsc::Sender<()>>(running);
        let is_success = status.success();
        let stdout = if is_success {
            String::from_utf8_lossy(&stdout).into_owned()
        } else {
            filtered(&stdout, &secrets)
        };
        Ok(Output { is_success, stdout, stderr: filtered(&stderr, &secrets) })
    })
}

/// The password or token that a git command can send. A server may repeat it in an error.
fn password_for(git: &Command) -> Option<String> {
    let (_, file) = git.get_envs().find(|(name, _)| *name == CREDENTIALS_FILE)?;
    let text = std::fs::read_to_string(file?).ok()?;
    // A token in a URL is stored with an empty password.
    Some(password_of(text.lines().next()?.trim().trim_end_matches(':')).to_owned())
}

fn not_started(name: &str, error: &std::io::Error) -> String {
    match PROGRAMS.iter().find(|(program, _)| *program == name) {
        Some((_, package)) if error.kind() == std::io::ErrorKind::NotFound => {
            format!("the program `{name}` is missing on this host: install the package `{package}`")
        }
        _ => format!("the program `{name}` cannot be run: {error}"),
    }
}

/// Reports progress of a program that prints nothing, until it ends.
fn watch(ended: &Receiver<()>) {
    let mut activity = Activity::default();
    while ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
        if activity.has_advanced() {
            report_progress();
        }
    }
}

/// Reads the end of a program's output. Each part counts as progress.
fn read(from: Option<impl Read>) -> Vec<u8> {
    let Some(mut from) = from else { return Vec::new() };
    let mut kept = Vec::new();
    let mut chunk = [0; 8 << 10];
    let mut tick = ticker();
    while let Ok(count @ 1..) = from.read(&mut chunk) {
        tick();
        kept.extend_from_slice(&chunk[..count]);
        if kept.len() > 2 * KEPT {
            kept.drain(..kept.len() - KEPT);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_is_named_with_its_package() {
        let missing = std::io::Error::from(std::io::ErrorKind::NotFound);
        let message = not_started("ssh-keygen", &missing);
        assert_eq!(
            message,
            "the program `ssh-keygen` is missing on this host: install the package `openssh-client`"
        );
    }

    #[test]
    fn only_what_the_file_asks_for_is_missing() {
        let missing = |source: &str| {
            let text = format!("apiVersion: rendezvip/v1\nkind: Agent\nsource: {source}\n");
            let file =
                rendezvip_manifest::agent_file::parse_agent(text.as_bytes(), "node.yaml").unwrap();
            missing(&file, OsStr::new("/nonexistent"))
                .into_iter()
                .map(|it| it.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(missing("{directory: /srv}"), [""; 0]);
        assert_eq!(missing("{git: {url: \"https://git.example/v\"}}"), ["git"]);
        assert_eq!(
            missing("{git: {url: \"git@git.example:v\", verify: {mode: head, keyringFile: /k}}}"),
            ["git", "ssh", "gpgv"]
        );
    }

    #[test]
    fn input_and_both_outputs_pass_however_large() {
        let input = "x".repeat(300_000);
        let mut cat = Command::new("sh");
        let output = run(cat.args(["-c", "tee /dev/stderr; exit 3"]), input.as_bytes()).unwrap();
        assert_eq!(
            (output.is_success, output.stdout.len(), output.stderr.len()),
            (false, 300_000, 300_000)
        );
    }
}
