//! The forge that hosts a clone, as far as its pipeline files and its remote show.

use git2::{Oid, Repository};

use rendezvip_types::git_url::GitUrl;

/// The workflow for Gitea, if the repository keeps its workflows in GitHub's directory. The name
/// tells this file from the workflow for GitHub.
pub(crate) const GITEA_AMONG_GITHUB_WORKFLOWS: &str = ".github/workflows/rendezvip-gitea.yaml";

/// A family of forges with the same web addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Forge {
    Github,
    Gitlab,
    Gitea,
}

impl Forge {
    /// The forge of a clone. A plain git server has none.
    pub(crate) fn of(repository: &Repository) -> Option<Self> {
        let top = repository.workdir()?;
        let origin = url_of(repository, "origin")?;
        let signs = [
            (".gitea/workflows", "gitea.com", Self::Gitea),
            (GITEA_AMONG_GITHUB_WORKFLOWS, "gitea.com", Self::Gitea),
            (".forgejo/workflows", "codeberg.org", Self::Gitea),
            (".gitlab-ci.yml", "gitlab.com", Self::Gitlab),
            (".github/workflows", "github.com", Self::Github),
        ];
        for (pipeline, host, forge) in signs {
            if top.join(pipeline).exists() || GitUrl::new(&origin).host() == host {
                return Some(forge);
            }
        }
        None
    }

    /// The web page of `BRANCH/PATH` at a remote. An ssh URL does not tell the web address.
    pub(crate) fn page(
        self,
        repository: &Repository,
        remote: &str,
        branch_and_path: &str,
    ) -> Option<String> {
        let page = GitUrl::new(&url_of(repository, remote)?).web_page()?;
        let route = match self {
            Self::Github => "tree",
            Self::Gitlab => "-/tree",
            Self::Gitea => "src/branch",
        };
        Some(format!("{page}/{route}/{branch_and_path}"))
    }

    /// The web page with the changes between two commits at a remote, or with those of `last`.
    pub(crate) fn diff_page(
        self,
        repository: &Repository,
        remote: &str,
        base: Option<Oid>,
        last: Oid,
    ) -> Option<String> {
        let page = GitUrl::new(&url_of(repository, remote)?).web_page()?;
        let scope = if matches!(self, Self::Gitlab) { "/-" } else { "" };
        Some(match base {
            Some(base) => format!("{page}{scope}/compare/{base}...{last}"),
            None => format!("{page}{scope}/commit/{last}"),
        })
    }
}

fn url_of(repository: &Repository, remote: &str) -> Option<String> {
    let remote = repository.find_remote(remote).ok()?;
    Some(GitUrl::new(&String::from_utf8_lossy(remote.url_bytes())).to_string())
}
