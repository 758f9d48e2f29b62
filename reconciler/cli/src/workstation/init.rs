//! `rendezvip init`: creates a repository and keys for a new cluster.

mod binary;
mod bundle;
mod creation;
mod discovery;
mod earlier;
mod files;
pub mod gitea;
mod glibc;
mod helm;
pub mod here;
mod keys;
mod nesting;
mod pipeline;
mod prefix;
mod quorum;
mod readme;
pub mod remote;
mod service;
mod settings;
mod software;
mod update;
mod vendored;

use std::fmt::Write as _;
use std::path::Path;

use git2::{Repository, RepositoryInitOptions};

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::findings::{Format, Report};
use binary::Binary;
use creation::Creation;
use files::File;
pub use files::PLAYBOOK;
use quorum::Quorum;
use remote::{Forge, Remote, Transport};
use rendezvip_agent::source::directory;
use rendezvip_import::shell::quoted;
use rendezvip_manifest::{SourceFile, listing};
use rendezvip_types::failure::Failure;
use settings::Settings;
pub use settings::{Host, Init, host};

/// Runs the command.
pub fn run(args: &Init) -> Exit {
    if args.update && args.here {
        return print(here::bare::update());
    }
    if args.update {
        return print(update::run(args));
    }
    if args.bundle {
        return print(bundle::of(&args.dir()));
    }
    if let Some(path) = &args.join {
        return print(here::join(path, args.accept_hooks.as_deref()));
    }
    if let Some(node) = &args.invite {
        return print(here::invite::run(node.as_ref(), args.from.as_deref()));
    }
    if let Some(path) = &args.to_ansible {
        return print(here::to_ansible::run(args, path));
    }
    if let Some(url) = &args.to_git {
        return print(here::to_git::run(url, args.known_hosts.as_deref()));
    }
    if let Some(error) = args.usage_error() {
        eprintln!("error: {error}\n\nFor more information, try '--help'.");
        return Exit::Usage;
    }
    if args.here {
        return print(here::found(args));
    }
    Settings::of(args)
        .and_then(|settings| create(args, &settings))
        .unwrap_or_else(|failure| terminal::fail(&failure))
}

fn print(output: Result<String, Failure>) -> Exit {
    match output {
        Ok(text) => {
            terminal::print(&text);
            Exit::Fine
        }
        Err(failure) => terminal::fail(&failure),
    }
}

fn create(args: &Init, settings: &Settings) -> Result<Exit, Failure> {
    let quorum = match load(&files::manifests(settings, Quorum::Majority)).desired {
        Some(desired) => Quorum::choose(settings, &desired)?,
        None => Quorum::Majority,
    };
    let manifests = files::manifests(settings, quorum);
    if !report_problems(&manifests) {
        return Ok(Exit::Bad);
    }
    refuse_existing_cluster(settings)?;
    nesting::refuse(settings)?;
    let known_hosts = keys::known_hosts(settings.remote.as_ref(), settings.known_hosts.as_deref())?;
    let binary = match settings.forge {
        Forge::None => None,
        _ => Some(Binary::read(args.runner_binary.as_deref())?),
    };
    let mut files = manifests;
    files.extend(helm::kustomization(settings));
    let values = helm::values(settings);
    let helm_steps = values.as_ref().map(|values| helm::steps(settings, &values.path));
    files.extend(values);
    files.extend(helm::ignore_file(settings));
    files.extend(files::ansible(settings, known_hosts.as_deref()));
    files.extend(pipeline::workflow(settings.forge, &settings.dir));
    files.extend(pipeline::entry_point(settings.forge));
    files.extend(vendored::files(binary.as_ref()));
    let readme = readme::of(settings.forge, settings.remote.as_ref(), settings.remote.is_some());
    if settings.dir.join(&readme.path).symlink_metadata().is_err() {
        files.push(readme);
    }

    let mut creation = Creation::default();
    for file in &files {
        creation.file(&settings.dir.join(&file.path), &file.text, file.mode)?;
    }
    let deploy_key = keys::create(settings, &mut creation)?;
    // The directory of the keys becomes the pods' Secret.
    if let Some(known_hosts) = &known_hosts
        && settings.kubernetes.is_some()
    {
        creation.file(&settings.keys.join("known_hosts"), known_hosts, 0o600)?;
    }
    let fingerprints = known_hosts
        .map(|_| keys::fingerprints(&settings.dir.join(files::KNOWN_HOSTS)))
        .transpose()?;
    if settings.remote.is_some() || binary.is_some() {
        stage(settings, &files, binary.as_ref(), &mut creation)?;
    }
    creation.keep();

    let mut text = summary(settings, &files, deploy_key.as_deref(), fingerprints.as_deref());
    // With Helm, the nodes run the image.
    if settings.kubernetes.is_none()
        && let Some(warning) = settings.software.warning()
    {
        let _ = writeln!(text, "\n{warning}");
    }
    if let Some(binary) = &binary {
        for warning in pipeline::warnings(binary, args.package.as_deref()) {
            let _ = writeln!(text, "\n{warning}");
        }
    }
    text += &quorum.note(settings);
    text += &service::note(settings);
    if let Some(discovery) = &settings.kubernetes {
        text += &discovery.report();
    }
    terminal::print(&(text + &next_steps(settings, helm_steps.as_deref())));
    Ok(Exit::Fine)
}

fn load(manifests: &[File]) -> rendezvip_manifest::Loaded {
    let source =
        |file: &File| SourceFile { path: file.path.clone(), text: file.text.clone().into_bytes() };
    rendezvip_manifest::load(&manifests.iter().map(source).collect::<Vec<_>>())
}

/// Prints the errors and warnings that `validate` would print. Returns whether the manifests are
/// valid.
fn report_problems(manifests: &[File]) -> bool {
    let loaded = load(manifests);
    if !loaded.diagnostics.is_empty() {
        let files: Vec<(&str, &[u8])> =
            manifests.iter().map(|file| (&*file.path, file.text.as_bytes())).collect();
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

/// Makes the directory a git repository unless it is one, and stages the files. The user reviews
/// and commits them.
fn stage(
    settings: &Settings,
    files: &[File],
    binary: Option<&Binary>,
    creation: &mut Creation,
) -> Result<(), Failure> {
    let dir = &settings.dir;
    let failed = |error: git2::Error| {
        let failure = creation::unwritable(&dir.join(".git"), &error.message());
        match crate::shared::host_git::format_remedy(&error) {
            Some(help) => Failure { help: help.to_owned(), ..failure },
            None => failure,
        }
    };
    let repository = if dir.join(".git").exists() {
        Repository::open(dir)
    } else {
        creation.adopt(dir.join(".git"));
        Repository::init_opts(dir, RepositoryInitOptions::new().initial_head("main"))
    };
    let repository = repository.map_err(failed)?;
    let mut index = repository.index().map_err(failed)?;
    files.iter().try_for_each(|file| index.add_path(Path::new(&file.path))).map_err(failed)?;
    if let Some(binary) = binary {
        binary.store(&repository).map_err(failed)?;
    }
    if let Some(remote) = &settings.remote
        && repository.find_remote("origin").is_err()
    {
        repository.remote("origin", &remote.url).map_err(failed)?;
    }
    index.write().map_err(failed)
}

fn summary(
    settings: &Settings,
    files: &[File],
    deploy_key: Option<&str>,
    fingerprints: Option<&str>,
) -> String {
    let dir = settings.dir.display();
    let keys = settings.keys.display();
    let mut text = format!("Created the cluster {} in {dir}:\n", settings.cluster);
    for path in vendored::shortened(files.iter().map(|file| file.path.as_str())) {
        let _ = writeln!(text, "  {path}");
    }
    let _ = writeln!(text, "\nThe keys are in {keys}. Back them up, and never commit them.");
    if let Some(fingerprints) = fingerprints {
        let _ = writeln!(
            text,
            "\nCompare the git server's host keys with those that its administrator publishes:"
        );
        text.extend(fingerprints.lines().map(|line| format!("  {line}\n")));
    }
    if let Some(key) = deploy_key {
        let place = match settings.forge {
            Forge::None => {
                "to authorized_keys of the git user on the server, or as a deploy key with write access"
            }
            Forge::Github => {
                "as a deploy key with write access (an organisation must allow deploy keys first)"
            }
            _ => "to the repository as a deploy key with write access",
        };
        let _ = writeln!(text, "\nAdd this key {place}:\n  {key}");
    }
    if matches!(settings.remote, Some(Remote { transport: Transport::Https, .. })) {
        let _ = writeln!(
            text,
            "\nWrite a token with write access to the repository into {keys}/{}.",
            keys::TOKEN
        );
    }
    if settings.remote.is_some() || settings.forge != Forge::None {
        let _ = writeln!(text, "\n{}", pipeline::setup(settings.forge));
    }
    if settings.remote.is_none() && settings.forge != Forge::None {
        let _ = writeln!(text, "\nPush the pipeline's binary with the first commit:");
        let _ = writeln!(text, "  git push origin HEAD:main {}", binary::REFSPEC);
    }
    text
}

fn next_steps(settings: &Settings, helm_steps: Option<&str>) -> String {
    let mut text = format!("\nNext:\n  cd {}\n", quoted(&settings.dir.to_string_lossy()));
    if settings.remote.is_some() {
        text += "  git commit -m 'Create the cluster'\n  git push -u origin HEAD:main";
        if settings.forge != Forge::None {
            let _ = write!(text, " {}", binary::REFSPEC);
        }
        text.push('\n');
    }
    if let Some(steps) = helm_steps {
        return text + steps;
    }
    let _ = writeln!(text, "  ansible-playbook {PLAYBOOK}");
    text
}
