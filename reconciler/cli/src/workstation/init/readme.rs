//! The README of a new repository.

use super::files::{File, file};
use super::remote::{Forge, Remote};

/// The text for a repository on this forge. Without `has_git`, the playbook copies the manifests to
/// the nodes.
pub(super) fn of(forge: Forge, remote: Option<&Remote>, has_git: bool) -> File {
    let link = match status_page(forge, remote) {
        Some(page) if has_git => {
            format!("[Current status]({page}): owners, problems and incidents.\n")
        }
        _ => String::new(),
    };
    let usage = if has_git {
        "`rendezvip status --repo . --fetch` shows the status, which the nodes write to the branch `rendezvip/status`.\n\n\
         The nodes follow `main`. Edit `pools/` or `nodes/`, and see what would move with `rendezvip plan --running --fetch`."
    } else {
        "`rendezvip status` on a node shows the status.\n\n\
         Edit `pools/` or `nodes/`, then run `ansible-playbook ansible/site.yml`."
    };
    file(
        "README.md",
        format!(
            "# Virtual IP addresses\n\n{link}{usage}\n\n{}",
            include_str!("readme-operators.txt")
        ),
    )
}

/// The link to the status. The web pages may have another port than git, so it is relative where
/// the forge allows that.
fn status_page(forge: Forge, remote: Option<&Remote>) -> Option<String> {
    const STATUS: &str = "rendezvip/status/status";
    match forge {
        Forge::Github => Some(format!("../../tree/{STATUS}")),
        Forge::Gitea => Some(format!("../{STATUS}")),
        // GitLab does not render a README that is a symbolic link.
        Forge::Gitlab => Some(format!("{}/-/blob/{STATUS}/SUMMARY.md", remote?.web_page()?)),
        Forge::None => None,
    }
}
