//! Keeps `init` from creating a repository inside a clone of the same URL. The two would have
//! unrelated histories, so only a forced push could publish the new one.

use git2::Repository;

use super::settings::{Settings, real, unusable};
use rendezvip_import::shell::quoted;
use rendezvip_types::failure::Failure;
use rendezvip_types::git_url::GitUrl;

/// Fails if the directory is below the top of a clone of `--url`.
pub(super) fn refuse(settings: &Settings) -> Result<(), Failure> {
    let Some(remote) = &settings.remote else { return Ok(()) };
    let dir = real(&settings.dir)?;
    let Some(top) = dir.ancestors().find(|it| it.join(".git").exists()) else { return Ok(()) };
    if top == dir || !Repository::open(top).is_ok_and(|clone| has_remote(&clone, &remote.url)) {
        return Ok(());
    }
    let message =
        format!("{} would be a second repository inside a clone of this URL", dir.display());
    let help = format!(
        "name the top of the clone, and keep the other flags: rendezvip init {} --cluster {}",
        quoted(&top.to_string_lossy()),
        settings.cluster
    );
    Err(unusable(&message, &help))
}

fn has_remote(clone: &Repository, url: &str) -> bool {
    let Ok(names) = clone.remotes() else { return false };
    for name in names.iter_bytes() {
        if let Ok(remote) = clone.find_remote(&String::from_utf8_lossy(name))
            && name_and_owner(&String::from_utf8_lossy(remote.url_bytes())) == name_and_owner(url)
        {
            return true;
        }
    }
    false
}

/// The repository's name, and its directory or else its host. Operators often use another protocol,
/// port or host alias than the nodes.
fn name_and_owner(url: &str) -> Vec<&str> {
    let url = GitUrl::new(url);
    let path = url.path().trim_matches('/').trim_end_matches(".git");
    path.rsplit('/').chain([url.host()]).take(2).collect()
}
