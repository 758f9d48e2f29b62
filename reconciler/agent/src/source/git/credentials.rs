//! A credential helper that gives git the user name and password for an https server.
//!
//! In: a [`Remote`]; later, in a process that git starts, a request on standard input
//! (gitcredentials(7)). Out: two lines on standard output. Not here: refused credentials
//! (`failure`).
//!
//! Every user of the host can read the arguments of processes. So git's processes get the name of a
//! file, not the password.

use std::io::{self, BufRead as _};
use std::path::PathBuf;

use super::{home, program};
use crate::disk::text_file;
use rendezvip_manifest::agent_file::Remote;

/// The variable with the path of the file that contains `user:password` or a token.
pub(crate) const FILE: &str = program::CREDENTIALS_FILE;
/// The variable with the only server that may get it, as `https://host:port`.
pub(crate) const SERVER: &str = "RENDEZVIP_GIT_SERVER";

/// The user name for a token without one. GitHub, GitLab and Gitea accept any.
const ANYBODY: &str = "git";

/// Credentials and their server.
#[derive(Debug)]
pub(crate) struct Credentials {
    /// The file with `user:password` or a token on its first line.
    pub file: PathBuf,
    /// Scheme, host and port.
    pub server: String,
}

impl Credentials {
    /// The URL of the remote without a password, and its credentials for https.
    pub(crate) fn of(remote: &Remote) -> io::Result<(String, Option<Self>)> {
        let url = remote.git_url();
        if !url.is_web() {
            return Ok((remote.url.clone(), None));
        }
        let user = url.credentials().unwrap_or_default();
        let server = url.server();
        let file = match &remote.credentials_file {
            // A user name in the URL belongs to the token in the file.
            Some(file) if !user.contains(':') => {
                return Ok((remote.url.clone(), Some(Self { file: file.clone(), server })));
            }
            _ if user.is_empty() => None,
            _ => {
                let (user, password) = user.split_once(':').unwrap_or((user, ""));
                Some(home::in_memory(
                    format!("{}:{}\n", decoded(user), decoded(password)).as_bytes(),
                )?)
            }
        };
        Ok((format!("{server}{}", url.path()), file.map(|file| Self { file, server })))
    }
}

/// Percent-decoding (RFC 3986, section 2.1).
fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Answers a request of git if it is for the configured server.
pub(crate) fn answer(operation: &str) -> io::Result<()> {
    // `store` and `erase` need no answer.
    if operation != "get" {
        return Ok(());
    }
    let lines: Vec<String> = io::stdin().lock().lines().collect::<Result<_, _>>()?;
    let (Ok(server), Some(file)) = (std::env::var(SERVER), std::env::var_os(FILE)) else {
        return Ok(());
    };
    print!("{}", reply(&lines, &server, &text_file::read(file)?).unwrap_or_default());
    Ok(())
}

fn reply(question: &[String], server: &str, file: &str) -> Option<String> {
    let value =
        |key: &str| question.iter().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    // A server may redirect git to another server, which must not get the password.
    if !format!("{}://{}", value("protocol")?, value("host")?).eq_ignore_ascii_case(server) {
        return None;
    }
    let line = file.lines().next()?.trim();
    let (user, password) =
        line.split_once(':').unwrap_or((value("username").unwrap_or(ANYBODY), line));
    Some(format!("username={user}\npassword={password}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(url: &str, credentials_file: Option<&str>) -> Remote {
        Remote {
            url: url.to_owned(),
            credentials_file: credentials_file.map(Into::into),
            ..Remote::default()
        }
    }

    #[test]
    fn password_of_a_url_goes_into_a_file() {
        let (url, credentials) =
            Credentials::of(&remote("https://me:p%40ss@git.example:8443/v.git", None)).unwrap();
        let credentials = credentials.unwrap();
        assert_eq!(url, "https://git.example:8443/v.git");
        assert_eq!(credentials.server, "https://git.example:8443");
        assert_eq!(text_file::read(credentials.file).unwrap(), "me:p@ss\n");
        let (url, credentials) =
            Credentials::of(&remote("https://x-token-auth@git.example/v", Some("/t"))).unwrap();
        assert_eq!(
            (url.as_str(), credentials.unwrap().file),
            ("https://x-token-auth@git.example/v", "/t".into())
        );
        assert!(Credentials::of(&remote("https://git.example/v", None)).unwrap().1.is_none());
        assert!(
            Credentials::of(&remote("ssh://git@git.example/v", Some("/t"))).unwrap().1.is_none()
        );
    }

    #[test]
    fn only_the_remote_itself_gets_the_password() {
        let ask = |host: &str, more: &[&str], file: &str| {
            let lines =
                ["protocol=https", host].into_iter().chain(more.iter().copied()).map(str::to_owned);
            reply(&lines.collect::<Vec<_>>(), "https://git.example", file)
        };
        let right = |text: &str| Some(text.to_owned());
        assert_eq!(ask("host=git.example", &[], "me:a:b\n"), right("username=me\npassword=a:b\n"));
        assert_eq!(ask("host=git.example", &[], "token"), right("username=git\npassword=token\n"));
        assert_eq!(
            ask("host=git.example", &["username=bot"], "token"),
            right("username=bot\npassword=token\n")
        );
        assert_eq!(ask("host=other.example", &[], "token"), None);
        assert_eq!(ask("host=git.example:8443", &[], "token"), None);
    }
}
