//! Failures between git and a server: translates git's messages to error codes.
//!
//! In: the remote, and the output of git and ssh. Out: a [`Problem`]. Not here: running git
//! (`transport`).
//!
//! git reports errors only as text. [`CAUSES`] lists the messages of git 2.30 to 2.52, OpenSSH 8 to
//! 10 and curl (with OpenSSL and GnuTLS) for each cause. Any other text is passed on unchanged.

use crate::disk::text_file;
use crate::system::foreign_text::server_message;
use rendezvip_manifest::agent_file::Remote;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::git_url::Scheme;

/// A message of git, and its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Proxy,
    HostKeyChanged,
    HostKeyRevoked,
    HostKeyUnknown,
    KeyRefused,
    NamelessUser,
    NoCredentials,
    CredentialsRefused,
    Forbidden,
    CertificateExpired,
    CertificateOfAnother,
    CertificateUnknown,
    TimedOut,
    DiskFull,
    NoRepository,
    OtherHash,
    Unreachable,
}

/// The text in lower case. The first match counts.
const CAUSES: &[(&str, Cause)] = &[
    ("from proxy after connect", Cause::Proxy),
    ("connect tunnel failed", Cause::Proxy),
    ("remote host identification has changed", Cause::HostKeyChanged),
    ("revoked host key", Cause::HostKeyRevoked),
    ("host key verification failed", Cause::HostKeyUnknown),
    ("no user exists for uid", Cause::NamelessUser),
    ("you don't exist, go away", Cause::NamelessUser),
    ("permission denied (", Cause::KeyRefused),
    ("too many authentication failures", Cause::KeyRefused),
    ("could not read username", Cause::NoCredentials),
    ("could not read password", Cause::NoCredentials),
    ("authentication failed for", Cause::CredentialsRefused),
    ("returned error: 401", Cause::CredentialsRefused),
    ("returned error: 403", Cause::Forbidden),
    ("authenticating with", Cause::Forbidden),
    ("denied to", Cause::Forbidden),
    ("you are not allowed to", Cause::Forbidden),
    ("certificate has expired", Cause::CertificateExpired),
    ("certificate is expired", Cause::CertificateExpired),
    ("no alternative certificate subject name", Cause::CertificateOfAnother),
    ("certificate subject name", Cause::CertificateOfAnother),
    ("does not match target host name", Cause::CertificateOfAnother),
    ("ssl certificate problem", Cause::CertificateUnknown),
    ("certificate verification failed", Cause::CertificateUnknown),
    ("certificate verify failed", Cause::CertificateUnknown),
    ("timed out", Cause::TimedOut),
    ("timeout", Cause::TimedOut),
    ("no space left on device", Cause::DiskFull),
    ("disk quota exceeded", Cause::DiskFull),
    ("read-only file system", Cause::DiskFull),
    ("does not appear to be a git repository", Cause::NoRepository),
    ("repository not found", Cause::NoRepository),
    ("mismatched algorithms", Cause::OtherHash),
    ("does not support this repository's hash algorithm", Cause::OtherHash),
    ("could not resolve", Cause::Unreachable),
    ("could not connect", Cause::Unreachable),
    ("couldn't connect", Cause::Unreachable),
    ("failed to connect", Cause::Unreachable),
    ("connection refused", Cause::Unreachable),
    ("connection reset", Cause::Unreachable),
    ("connection closed", Cause::Unreachable),
    ("no route to host", Cause::Unreachable),
    ("network is unreachable", Cause::Unreachable),
    ("returned error: 4", Cause::Unreachable),
    ("returned error: 5", Cause::Unreachable),
];

fn cause(printed: &str) -> Option<Cause> {
    let lower = printed.to_ascii_lowercase();
    CAUSES.iter().find(|(words, _)| lower.contains(words)).map(|(_, cause)| *cause)
}

/// Whether git's output names a cause outside of the mirror.
pub(crate) fn is_known(printed: &str) -> bool {
    cause(printed).is_some()
}

/// Whether this message is about a disk that takes no more data.
pub(crate) fn is_disk_full(message: &str) -> bool {
    cause(message) == Some(Cause::DiskFull)
}

/// The problem that git's output describes. `otherwise` is the code for an unknown cause.
pub(crate) fn describe(remote: &Remote, printed: &str, otherwise: Code) -> Problem {
    let cause = cause(printed);
    let words = words(printed);
    let hosts = remote.known_hosts_file.display();
    let (code, text) = match cause {
        Some(Cause::HostKeyChanged) => {
            (Code::ServerNotTrusted, format!("its host key is another one than in {hosts}"))
        }
        Some(Cause::HostKeyRevoked) => {
            (Code::ServerNotTrusted, format!("its host key is revoked by {hosts}"))
        }
        Some(Cause::HostKeyUnknown) => {
            (Code::ServerNotTrusted, format!("its host key is not in {hosts}"))
        }
        Some(Cause::KeyRefused) => (Code::NotAuthorized, refused_key(remote)),
        Some(Cause::NamelessUser) => {
            let user = nix::unistd::geteuid();
            let message = format!(
                "ssh does not run for user id {user}, which has no name on this host: add it to /etc/passwd, or use https"
            );
            (otherwise, message)
        }
        Some(Cause::NoCredentials) => (Code::NotAuthorized, missing_credentials(remote)),
        Some(Cause::CredentialsRefused) => (Code::NotAuthorized, refused_credentials(remote)),
        Some(Cause::Forbidden) => (Code::NotAuthorized, words),
        Some(Cause::CertificateExpired) => {
            (Code::ServerNotTrusted, "its certificate has expired".to_owned())
        }
        Some(Cause::CertificateOfAnother) => {
            (Code::ServerNotTrusted, "its certificate is that of another host".to_owned())
        }
        Some(Cause::CertificateUnknown) => {
            let authority = match &remote.ca_file {
                Some(file) => format!("an authority in {}", file.display()),
                None => "an authority that this host trusts".to_owned(),
            };
            (Code::ServerNotTrusted, format!("its certificate is not signed by {authority}"))
        }
        Some(Cause::OtherHash) => {
            (otherwise, "the repository uses SHA-256; create one with SHA-1 instead".to_owned())
        }
        Some(Cause::TimedOut) => (Code::TimedOut, words),
        Some(Cause::DiskFull) => (
            Code::HelperFailed,
            format!("the disk of this node's state directory is full: {words}"),
        ),
        Some(Cause::Proxy | Cause::NoRepository | Cause::Unreachable) | None => (otherwise, words),
    };
    let way = match &remote.proxy {
        Some(proxy) if remote.git_url().scheme() == Scheme::Https => {
            format!(" by way of the proxy {proxy}")
        }
        _ => String::new(),
    };
    Problem::new(code, format!("{}{way}: {text}", remote.git_url()))
}

fn refused_key(remote: &Remote) -> String {
    let key = &remote.ssh_key_file;
    match std::fs::read(key) {
        Ok(text) if has_passphrase(&String::from_utf8_lossy(&text)) => {
            format!("the key {} has a passphrase; remove it with `ssh-keygen -p`", key.display())
        }
        Ok(_) => format!("the server refused the key {}", key.display()),
        Err(error) => format!("{}: {error}", key.display()),
    }
}

/// PEM names the encryption. OpenSSH's own format begins with its cipher (PROTOCOL.key).
fn has_passphrase(key: &str) -> bool {
    /// `openssh-key-v1` and the cipher `none`, in Base64.
    const PLAIN: &str = "b3BlbnNzaC1rZXktdjEAAAAABG5vbmU";
    key.contains("ENCRYPTED") || (key.contains("BEGIN OPENSSH PRIVATE KEY") && !key.contains(PLAIN))
}

fn missing_credentials(remote: &Remote) -> String {
    match &remote.credentials_file {
        None => "no credentials are given".to_owned(),
        Some(file) => match std::fs::read(file) {
            Ok(_) => format!("{} holds no credentials on its first line", file.display()),
            Err(error) => format!("{}: {error}", file.display()),
        },
    }
}

/// Bitbucket, and deploy tokens of GitLab, require a particular user name.
fn refused_credentials(remote: &Remote) -> String {
    let Some(file) = &remote.credentials_file else {
        return "the server refused the credentials".to_owned();
    };
    let has_user = text_file::read(file)
        .is_ok_and(|text| text.lines().next().is_some_and(|it| it.contains(':')));
    let help = if has_user || remote.git_url().credentials().is_some() {
        ""
    } else {
        ", a token without a user; some need one: `x-token-auth:TOKEN` for Bitbucket, `NAME:TOKEN` for a deploy token of \
         GitLab"
    };
    format!("the server refused the credentials in {}{help}", file.display())
}

/// The most useful line and the server's message, without parts that differ between attempts.
pub(crate) fn words(printed: &str) -> String {
    const EMPTY: [&str; 5] = [
        "Could not read from remote repository",
        "Please make sure you have the correct access rights",
        "and the repository exists",
        "the remote end hung up unexpectedly",
        "early EOF",
    ];
    let lines: Vec<&str> = printed
        .split(['\n', '\r'])
        .map(|line| line.trim().trim_end_matches('.'))
        .filter(|line| !line.starts_with("remote:"))
        .filter(|line| !line.is_empty() && !EMPTY.iter().any(|empty| line.contains(empty)))
        .collect();
    let of_server = lines.iter().find(|line| line.starts_with("ERROR:"));
    let fatal = || lines.iter().find(|line| line.starts_with("fatal:"));
    let quote = server_message(printed);
    let last = || if quote.is_some() { None } else { lines.last() };
    let Some(line) = of_server.or_else(fatal).or_else(last) else {
        return quote.unwrap_or_else(|| "the server ended the conversation".to_owned());
    };
    let line = line.trim_start_matches("fatal: ").trim_start_matches("error: ");
    // `unable to access 'URL': why`
    let line = line
        .strip_prefix("unable to access '")
        .and_then(|rest| rest.split_once("': "))
        .map_or(line, |(_url, reason)| reason);
    let quote = quote.map(|text| format!(" ({text})")).unwrap_or_default();
    format!("{}{quote}", printable(&without_duration(line)))
}

/// curl says `after 12 ms`.
fn without_duration(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let at = words
        .windows(3)
        .position(|it| it[0] == "after" && it[1].parse::<u64>().is_ok() && it[2].starts_with('m'));
    let Some(at) = at else { return line.to_owned() };
    let colon = if words[at + 2].ends_with(':') { ":" } else { "" };
    let rest = &words[at + 3..];
    let space = if rest.is_empty() { "" } else { " " };
    format!("{}{colon}{space}{}", words[..at].join(" "), rest.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(url: &str, printed: &str) -> String {
        let remote = Remote {
            url: url.to_owned(),
            known_hosts_file: "/etc/known".into(),
            ssh_key_file: "/dev/null".into(),
            ..Remote::default()
        };
        describe(&remote, printed, Code::FetchFailed).to_string()
    }

    #[test]
    fn each_cause_has_its_code() {
        const REST: &str = "fatal: Could not read from remote repository.\n\nPlease make sure you have the correct access \
                            rights\nand the repository exists.\n";
        let ssh = |text: &str| told("ssh://git@h/v", &format!("{text}\r\n{REST}"));
        insta::assert_snapshot!(ssh("@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\nHost key verification failed."), @"RV0406: ssh://git@h/v: its host key is another one than in /etc/known");
        insta::assert_snapshot!(ssh("No ED25519 host key is known for h and you have requested strict checking.\nHost key verification failed."), @"RV0406: ssh://git@h/v: its host key is not in /etc/known");
        insta::assert_snapshot!(ssh("git@h: Permission denied (publickey)."), @"RV0405: ssh://git@h/v: the server refused the key /dev/null");
        insta::assert_snapshot!(ssh("ERROR: Permission to a/b.git denied to deploy key"), @"RV0405: ssh://git@h/v: ERROR: Permission to a/b.git denied to deploy key");
        insta::assert_snapshot!(ssh("ssh: connect to host h port 22: Connection refused"), @"RV0401: ssh://git@h/v: ssh: connect to host h port 22: Connection refused");
        insta::assert_snapshot!(ssh("ssh: connect to host h port 22: Connection timed out"), @"RV0404: ssh://git@h/v: ssh: connect to host h port 22: Connection timed out");
        let https = |text: &str| {
            told("https://h/v", &format!("fatal: unable to access 'https://h/v/': {text}\n"))
        };
        insta::assert_snapshot!(https("Failed to connect to h port 443 after 12 ms: Couldn't connect to server"), @"RV0401: https://h/v: Failed to connect to h port 443: Couldn't connect to server");
        insta::assert_snapshot!(https("server certificate verification failed. CAfile: none CRLfile: none"), @"RV0406: https://h/v: its certificate is not signed by an authority that this host trusts");
        insta::assert_snapshot!(https("SSL certificate problem: certificate has expired"), @"RV0406: https://h/v: its certificate has expired");
        insta::assert_snapshot!(https("The requested URL returned error: 403"), @"RV0405: https://h/v: The requested URL returned error: 403");
        insta::assert_snapshot!(https("CONNECT tunnel failed, response 403"), @"RV0401: https://h/v: CONNECT tunnel failed, response 403");
        insta::assert_snapshot!(told("https://h/v", "fatal: could not read Username for 'https://h': terminal prompts disabled"), @"RV0405: https://h/v: no credentials are given");
    }

    #[test]
    fn passphrase_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let remote = Remote { ssh_key_file: directory.path().join("key"), ..Remote::default() };
        let header = "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAA";
        for (cipher, words) in
            [("CmFlczI1Ni1jdHI", "has a passphrase"), ("BG5vbmUAAAAE", "refused")]
        {
            std::fs::write(&remote.ssh_key_file, format!("{header}{cipher}")).unwrap();
            assert!(refused_key(&remote).contains(words), "{cipher}");
        }
    }

    /// GitLab frames its reason with empty lines and rules.
    #[test]
    fn banner_is_no_reason() {
        let rule = "remote: \nremote: ========\nremote: \n";
        let reason = "This deploy key does not have write access to this project";
        let printed = format!(
            "{rule}remote: {reason}.\n{rule}fatal: Could not read from remote repository.\n"
        );
        assert_eq!(words(&printed), reason);
    }
}
