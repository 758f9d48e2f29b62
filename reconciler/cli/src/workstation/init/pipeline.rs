//! The workflow of each forge, and the setup that the user has to do on the forge.

use std::path::Path;

use super::binary::Binary;
use super::files::{File, file};
use super::gitea;
use super::remote::Forge;
use super::software::package_version;

/// The file with the jobs. It has the user's settings, and calls `.rendezvip/job.py`.
pub(super) fn workflow(forge: Forge, dir: &Path) -> Option<File> {
    let (path, text) = match forge {
        Forge::Github => (
            ".github/workflows/rendezvip.yaml",
            include_str!("../../../../../pipelines/github/workflow.yaml"),
        ),
        Forge::Gitea => (
            gitea::workflow_path(dir),
            include_str!("../../../../../pipelines/gitea/workflow.yaml"),
        ),
        Forge::Gitlab => (
            ".gitlab/rendezvip.yml",
            include_str!("../../../../../pipelines/gitlab/templates/rendezvip/template.yml"),
        ),
        Forge::None => return None,
    };
    Some(file(path, text))
}

/// The file that includes the workflow, for a forge that reads only one file.
pub(super) fn entry_point(forge: Forge) -> Option<File> {
    if forge != Forge::Gitlab {
        return None;
    }
    Some(file(".gitlab-ci.yml", include_str!("../../../../../pipelines/gitlab/.gitlab-ci.yml")))
}

/// A paragraph about the settings that a new pipeline needs.
pub(super) fn setup(forge: Forge) -> &'static str {
    match forge {
        Forge::Github => {
            "After the push, protect main and require the check `plan`. Private repositories need a paid plan for that."
        }
        Forge::Gitea => {
            "The pipeline needs Actions, and a runner with the label ubuntu-latest.\n\
             After the push, protect main and require the check `rendezvip / plan (pull_request)`."
        }
        Forge::Gitlab => {
            "Add two project access tokens with the scope `api` as masked CI/CD variables:\n  \
             GITLAB_TOKEN         role Reporter, not protected\n  \
             GITLAB_STATUS_TOKEN  role Maintainer, protected"
        }
        Forge::None => {
            "The repository has no pipeline, so nothing checks pull requests. To add one, run this in it:\n  \
             rendezvip init --update --forge github    # or gitlab, gitea, forgejo"
        }
    }
}

/// Paragraphs about a binary that may not suit the runners or the nodes.
pub(super) fn warnings(binary: &Binary, package: Option<&Path>) -> Vec<String> {
    let mut warnings = Vec::new();
    if !binary.is_x86_64() {
        warnings.push(
            "The pipeline's binary is not for x86-64, which most runners have. To replace it:\n  \
             rendezvip init --update --runner-binary FILE"
                .to_owned(),
        );
    }
    if let Some(version) = binary.needed_glibc() {
        warnings.push(format!(
            "The pipeline's binary needs glibc {version} or newer. For older runners, use the \
             archive's static binary:\n  rendezvip init --update --runner-binary FILE"
        ));
    }
    let own = env!("CARGO_PKG_VERSION");
    if let Some(version) = package.and_then(package_version)
        && version != own
    {
        warnings.push(format!(
            "The nodes get version {version}, but this is {own}, so plans may be wrong.\n\
             Install the nodes' package here, and run `rendezvip init --update`."
        ));
    }
    warnings
}
