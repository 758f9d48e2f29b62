//! Names the user behind a command on the control socket.
//!
//! The kernel tells only the user ID, and that is 0 for everybody who uses sudo. So the command
//! sends the login name. Only root may claim a name without its ID.

use serde::{Deserialize, Serialize};

use rendezvip_manifest::diagnostic::printable;

/// Maximum number of characters of a name, as in useradd(8).
const MAX_NAME: usize = 32;

/// The user as the command's environment names it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Caller {
    #[serde(skip_serializing_if = "String::is_empty")]
    login: String,
    /// The user who ran sudo or doas.
    #[serde(skip_serializing_if = "String::is_empty")]
    sudoer: String,
}

impl Caller {
    /// The user of this process.
    pub(super) fn of_environment() -> Self {
        let first = |names: [&str; 2]| {
            names.into_iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default()
        };
        Self { login: first(["LOGNAME", "USER"]), sudoer: first(["SUDO_USER", "DOAS_USER"]) }
    }

    /// The user in words, for a caller with this user ID.
    pub(super) fn with_id(&self, uid: u32) -> String {
        let name = if self.sudoer.is_empty() { &self.login } else { &self.sudoer };
        let name: String = printable(name).chars().take(MAX_NAME).collect();
        match (uid, name.as_str()) {
            (0, "") => "root".to_owned(),
            (0, _) if !self.sudoer.is_empty() => format!("{name} through sudo"),
            (0, _) => name,
            (_, "") => format!("uid {uid}"),
            _ => format!("{name}, uid {uid}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_hides_its_id() {
        let user = |login: &str, sudoer: &str, uid| {
            Caller { login: login.to_owned(), sudoer: sudoer.to_owned() }.with_id(uid)
        };
        assert_eq!(user("root", "alice", 0), "alice through sudo");
        assert_eq!(user("", "", 0), "root");
        assert_eq!(user("bob", "alice\n", 1001), "alice\u{fffd}, uid 1001");
        assert_eq!(user("", "", 1001), "uid 1001");
    }
}
