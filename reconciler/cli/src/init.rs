//! `rendezvip init`: creates a repository and keys for a new cluster.
//!
//! In: host names and VIPs. Out: manifests, an inventory, a pipeline and keys on disk, and the commands that start the cluster.
//! Not here: the questions (`init::settings`), the text of the files (`init::files`), ssh (`init::keys`).

mod creation;
mod files;
mod keys;
pub mod remote;
mod settings;

use std::fmt::Write as _;
use std::path::Path;

use git2::{Repository, RepositoryInitOptions};

use super::exit::Exit;
use super::findings::{Format, Report};
use super::terminal;
use creation::Creation;
use files::File;
pub use files::PLAYBOOK;
use remote::{Forge, Remote, Transport};
use rendezvip_agent::source::directory;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::{self, SourceFile, listing};
use rendezvip_import::shell::quoted;
use settings::Settings;
pub use settings::{Host, Init, host};

/// Runs the command.
pub fn run(args: &Init) -> Exit {
    if let Some(flag) = args.missing_flag() {
        eprintln!("error: {flag} is required, because stdin is not a terminal\n\nFor more information, try '--help'.");
        return Exit::Usage;
    }
    Settings::of(args).and_then(|settings| create(&settings)).unwrap_or_else(|failure| terminal::fail(&failure))
}

fn create(settings: &Settings) -> Result<Exit, Failure> {
    let manifests = files::manifests(settings);
    if !report_problems(&manifests) {
        return Ok(Exit::Bad);
    }
    refuse_existing_cluster(settings)?;
    let known_hosts = keys::known_hosts(settings)?;
    let mut files = manifests;
    files.extend(files::ansible(settings, known_hosts.as_deref()));
    files.extend(files::pipeline(settings));

    let mut creation = Creation::default();
    for file in &files {
        creation.file(&settings.dir.join(&file.path), &file.text, file.mode)?;
    }
    let deploy_key = keys::create(settings, &mut creation)?;
    let fingerprints = known_hosts.map(|_| keys::fingerprints(&settings.dir.join(files::KNOWN_HOSTS))).transpose()?;
    if let Some(remote) = &settings.remote {
        stage(&settings.dir, remote, &files, &mut creation)?;
    }
    creation.keep();
    terminal::print(&next_steps(settings, &files, deploy_key.as_deref(), fingerprints.as_deref()));
    Ok(Exit::Fine)
}

/// Prints the errors and warnings that `validate` would print. Returns whether the manifests are valid.
fn report_problems(manifests: &[File]) -> bool {
    let source = |file: &File| SourceFile { path: file.path.clone(), text: file.text.clone().into_bytes() };
    let loaded = manifest::load(&manifests.iter().map(source).collect::<Vec<_>>());
    if !loaded.diagnostics.is_empty() {
        let files: Vec<(&str, &[u8])> = manifests.iter().map(|file| (&*file.path, file.text.as_bytes())).collect();
        let report = Report { diagnostics: &loaded.diagnostics, files: &files, success: "" };
        eprintln!("{}", report.render(Format::Human, false).trim_end());
    }
    loaded.desired.is_some()
}

/// Manifests under other file names would become part of the new cluster.
fn refuse_existing_cluster(settings: &Settings) -> Result<(), Failure> {
    let existing = directory::read(&settings.dir).files;
    match existing.iter().find(|file| listing::is_ours(&String::from_utf8_lossy(&file.text))) {
        Some(file) => Err(creation::exists(&settings.dir.join(&file.path))),
        None => Ok(()),
    }
}

/// Makes `dir` a git repository unless it is one, and stages the files. The user reviews and commits them.
fn stage(dir: &Path, remote: &Remote, files: &[File], creation: &mut Creation) -> Result<(), Failure> {
    let failed = |error: git2::Error| creation::unwritable(&dir.join(".git"), &error.message());
    let repository = if dir.join(".git").exists() {
        Repository::open(dir)
    } else {
        creation.adopt(dir.join(".git"));
        Repository::init_opts(dir, RepositoryInitOptions::new().initial_head("main"))
    };
    let repository = repository.map_err(failed)?;
    let mut index = repository.index().map_err(failed)?;
    files.iter().try_for_each(|file| index.add_path(Path::new(&file.path))).map_err(failed)?;
    if repository.find_remote("origin").is_err() {
        repository.remote("origin", &remote.url).map_err(failed)?;
    }
    index.write().map_err(failed)
}

fn next_steps(settings: &Settings, files: &[File], deploy_key: Option<&str>, fingerprints: Option<&str>) -> String {
    let (dir, keys) = (settings.dir.display(), settings.keys.display());
    let mut text = format!("Created the cluster {} in {dir}:\n", settings.cluster);
    for file in files {
        let _ = writeln!(text, "  {}", file.path);
    }
    let _ = writeln!(text, "\nThe keys are in {keys}. Back them up, and never commit them.");
    if let Some(fingerprints) = fingerprints {
        let _ = writeln!(text, "\nCompare the git server's host keys with those that its administrator publishes:");
        text.extend(fingerprints.lines().map(|line| format!("  {line}\n")));
    }
    if let Some(key) = deploy_key {
        let place = match settings.forge {
            Forge::None => "to authorized_keys of the git user on the server",
            _ => "to the repository as a deploy key with write access",
        };
        let _ = writeln!(text, "\nAdd this key {place}:\n  {key}");
    }
    if matches!(settings.remote, Some(Remote { transport: Transport::Https, .. })) {
        let _ = writeln!(text, "\nWrite a token with write access to the repository into {keys}/{}.", keys::TOKEN);
    }
    if settings.forge == Forge::Gitlab {
        text += "\nPush the container image of rendezvip to the registry that .gitlab-ci.yml names.\n";
    }
    if !has_collection() {
        let source = concat!("git+", env!("CARGO_PKG_REPOSITORY"), ".git#/ansible");
        let _ = writeln!(text, "\nInstall the package of rendezvip, or only its Ansible collection:");
        let _ = writeln!(text, "  ansible-galaxy collection install '{source}'");
    }
    let _ = writeln!(text, "\nNext:\n  cd {}", quoted(&dir.to_string()));
    if settings.remote.is_some() {
        text += "  git commit -m 'Create the cluster'\n  git push -u origin HEAD:main\n";
    }
    let _ = writeln!(text, "  ansible-playbook {PLAYBOOK}");
    text
}

/// Whether the collection is in one of the places that the new ansible.cfg names. `cargo install` does not bring it.
fn has_collection() -> bool {
    let own = std::env::home_dir().map(|home| home.join(".ansible"));
    let mut places = own.into_iter().chain(["/usr/local/share/ansible", "/usr/share/ansible"].map(Into::into));
    places.any(|place| place.join("collections/ansible_collections/rendezvip/rendezvip").is_dir())
}
