//! The commands that bring a change to the cluster.

use std::net::SocketAddr;
use std::path::Path;

use git2::{Repository, Status, StatusOptions};

use crate::shared::forge::Forge;
use crate::shared::revision;
use crate::workstation::export::REMOVED;
use crate::workstation::init::PLAYBOOK;
use rendezvip_agent::source::directory::Listing;
use rendezvip_import::shell::quoted;
use rendezvip_manifest::{foreign, listing};
use rendezvip_types::name::{ClusterName, NodeName};

/// The work on a host that belongs to a change.
#[derive(Debug)]
pub(crate) enum HostWork {
    None,
    Install(NodeName),
    Uninstall {
        node: NodeName,
        address: SocketAddr,
        /// The other node of a pair, which cannot change the voters by itself.
        survivor: Option<NodeName>,
    },
    /// Lines for several nodes, before and after the delivery of the manifests.
    Several {
        before: Vec<String>,
        /// The command that delivers the manifests, if Helm does that.
        helm: Option<String>,
        after: Vec<String>,
    },
}

/// The commit for a change.
pub(super) struct Commit<'a> {
    pub paths: &'a [&'a str],
    pub subject: &'a str,
    pub trailer: Option<&'a str>,
    /// The branch that the nodes follow, if the status names it.
    pub followed: Option<&'a str>,
}

impl Commit<'_> {
    fn command(&self) -> String {
        let paths: Vec<String> = self.paths.iter().map(|path| quoted(path)).collect();
        let trailer =
            self.trailer.map(|trailer| format!(" -m {}", quoted(trailer))).unwrap_or_default();
        format!("git add -- {} && git commit -m {}{trailer}", paths.join(" "), quoted(self.subject))
    }

    /// A name for the branch of a pull request.
    fn branch(&self) -> String {
        self.subject.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-")
    }

    /// The steps through a pull request. There are none without a forge, or before the first push.
    fn pull_request(&self, repository: &Repository) -> Option<Vec<String>> {
        Forge::of(repository)?;
        let head = repository.head().ok()?;
        let current = String::from_utf8_lossy(head.shorthand_bytes());
        let is_pushed = |branch: &&str| {
            repository.find_reference(&format!("refs/remotes/origin/{branch}")).is_ok()
        };
        let target =
            self.followed.into_iter().chain(["main", "master", &current]).find(is_pushed)?;
        let mut steps = Vec::new();
        if current == target || !head.is_branch() {
            // The hash tells this branch from that of an earlier, equal change.
            steps.push(format!(
                "git switch -c {}-{}",
                self.branch(),
                &head.target()?.to_string()[..7]
            ));
        }
        steps.push(format!("{} && git push -u origin HEAD", self.command()));
        steps.push("# Open a pull request, and merge it.".to_owned());
        steps.push(format!("git switch {} && git pull --ff-only", quoted(target)));
        Some(steps)
    }
}

/// The manifests of a `listing` that differ from git's index, and the deleted ones. The paths are
/// relative to `dir`. There are none before the first commit.
pub(super) fn unstaged_manifests(dir: &Path, listing: &Listing) -> Vec<String> {
    let find = || {
        let repository = revision::repository(dir).ok().filter(|it| it.head().is_ok())?;
        let absolute = dir.canonicalize().ok()?;
        let prefix = absolute.strip_prefix(repository.workdir()?.canonicalize().ok()?).ok()?;
        let mut options = StatusOptions::new();
        options.include_untracked(true).recurse_untracked_dirs(true);
        let mut paths = Vec::new();
        for entry in &repository.statuses(Some(&mut options)).ok()? {
            let full = String::from_utf8_lossy(entry.path_bytes()).into_owned();
            let Ok(path) = Path::new(&full).strip_prefix(prefix) else { continue };
            let path = path.to_string_lossy().into_owned();
            let is_manifest = match listing.files.iter().find(|file| file.path == path) {
                Some(file) => {
                    entry.status().intersects(Status::WT_NEW | Status::WT_MODIFIED)
                        && foreign::is_ours(&file.text)
                }
                None => entry.status().is_wt_deleted() && listing::is_input(&path),
            };
            paths.extend(is_manifest.then_some(path));
        }
        Some(paths)
    };
    find().unwrap_or_default()
}

/// The "Next:" section that ends the output. `has_several` says whether there are several clusters,
/// so that commands need `--cluster`.
pub(super) fn steps(
    dir: &Path,
    commit: &Commit<'_>,
    work: &HostWork,
    cluster: &ClusterName,
    has_several: bool,
) -> String {
    let playbook = std::fs::read_to_string(dir.join(PLAYBOOK)).ok();
    let on_host = match (work, &playbook) {
        (HostWork::None | HostWork::Several { .. }, _) => None,
        (HostWork::Install(node), Some(_)) => {
            Some(format!("ansible-playbook {PLAYBOOK} --limit {node}"))
        }
        (HostWork::Install(node), None) => {
            Some(format!("# On a running node, as root: rendezvip init --invite {node}"))
        }
        (HostWork::Uninstall { node, address, .. }, Some(_)) => {
            let removed = quoted(&format!("{cluster}/{node}/{address}"));
            Some(format!(
                "{REMOVED}={removed} ansible-playbook rendezvip.rendezvip.uninstall --limit {node}"
            ))
        }
        (HostWork::Uninstall { node, .. }, None) => {
            Some(format!("# On {node}, as root: rendezvip purge --all"))
        }
    };
    let (install, uninstall) =
        if matches!(work, HostWork::Install(_)) { (on_host, None) } else { (None, on_host) };
    let after_delivery = match work {
        HostWork::Uninstall { node, survivor: Some(survivor), .. } => Some(format!(
            "# If {node} is off for good, run on {survivor}: rendezvip form --nodes {survivor}"
        )),
        HostWork::Several { after, .. } if !after.is_empty() => Some(after.join("\n  ")),
        _ => None,
    };
    let mut steps = Vec::new();
    let mut advice = String::new();
    if dir != Path::new(".") {
        steps.push(format!("cd {}", quoted(&dir.to_string_lossy())));
    }
    let playbook_copies_manifests =
        playbook.is_some_and(|text| text.contains("node_source.directory"));
    match work {
        HostWork::Several { before, .. } => steps.extend(before.iter().cloned()),
        HostWork::Uninstall { node, .. } => steps.push(format!(
            "# If {node} runs, let its connections finish there: rendezvip drain --wait --connections"
        )),
        HostWork::None | HostWork::Install(_) => {}
    }
    if let HostWork::Several { helm: Some(command), .. } = work {
        steps.push(command.clone());
        steps.extend(after_delivery);
    } else if playbook_copies_manifests {
        // The playbook copies the manifests only to declared nodes, so a removed one has to leave
        // first.
        steps.extend(uninstall);
        steps.push(format!("ansible-playbook {PLAYBOOK}"));
        steps.extend(after_delivery);
    } else if revision::repository(dir).is_ok() || revision::has_unreadable_format(dir) {
        let cluster_flag =
            if has_several { format!(" --cluster {cluster}") } else { String::new() };
        if let Ok(repository) = revision::repository(dir)
            && let Some(pull_request) = commit.pull_request(&repository)
        {
            steps.extend(pull_request);
        } else {
            steps.push(format!("{} && git push", commit.command()));
            advice = format!(
                "If the branch is protected, push with `git push origin HEAD:{}` and merge that.\n",
                commit.branch()
            );
        }
        steps.extend(install);
        steps.extend(after_delivery);
        steps.push(format!("rendezvip wait --repo .{cluster_flag}"));
        steps.extend(uninstall);
    } else {
        steps.push("# Copy the manifests to `source.directory` of each node.".to_owned());
        steps.extend(after_delivery);
        steps.extend(install.or(uninstall));
    }
    steps.iter().fold(advice + "Next:\n", |text, step| format!("{text}  {step}\n"))
}
