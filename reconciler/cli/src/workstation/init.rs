//! `rendezvip init`: creates a repository and keys for a new cluster.

mod binary;
mod bundle;
mod creation;
mod discovery;
mod existing;
mod files;
pub(crate) mod gitea;
mod glibc;
mod helm;
pub(crate) mod here;
mod keys;
mod nesting;
mod pipeline;
mod prefix;
mod quorum;
mod readme;
pub(crate) mod remote;
mod service;
mod settings;
mod software;
mod update;
mod vendored;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use git2::{Repository, RepositoryInitOptions};
use rendezvip_agent::source::git::tree::with_sha1;

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::findings::{Format, Report};
use binary::Binary;
use creation::Creation;
use existing::Existing;
use files::File;
pub(crate) use files::PLAYBOOK;
use quorum::Quorum;
use remote::{Forge, Remote, Transport};
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_import::shell::quoted;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::{SourceFile, addresses};
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;
pub(crate) use settings::{Host, Init, host};
use settings::{Settings, unusable};

/// Maximum number of existing files that the summary names.
const LISTED_FILES: usize = 5;

/// Runs the command.
pub(crate) fn run(args: &Init) -> Exit {
    if let Some(configuration) = &args.check_upgrade {
        return crate::release_0_7::check(configuration);
    }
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
        .and_then(|settings| create(args, settings))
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

fn create(args: &Init, mut settings: Settings) -> Result<Exit, Failure> {
    let existing = existing_files(&settings)?;
    use_existing_pools(&mut settings, &existing)?;
    let settings = &settings;
    let draft = existing.with(sources(&files::manifests(settings, Quorum::Majority)));
    let quorum = match draft.load().desired {
        Some(desired) => Quorum::choose(settings, &desired)?,
        None => Quorum::Majority,
    };
    let manifests = files::manifests(settings, quorum);
    for file in &manifests {
        let path = settings.dir.join(&file.path);
        if path.symlink_metadata().is_ok() {
            return Err(creation::exists(&path));
        }
    }
    let Some(desired) = report_problems(&existing.with(sources(&manifests))) else {
        return Ok(Exit::Bad);
    };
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
    check_written(&settings.dir, &desired)?;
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
        let paths = files.iter().map(|file| file.path.as_str()).chain(existing.manifests());
        stage(settings, paths, binary.as_ref(), &mut creation)?;
    }
    creation.keep();

    let mut text =
        summary(settings, &files, &existing, deploy_key.as_deref(), fingerprints.as_deref());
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

/// The files in the directory that become part of the new cluster.
fn existing_files(settings: &Settings) -> Result<Existing, Failure> {
    let mut existing = Existing::read(&settings.dir);
    existing.refuse_cluster(&settings.dir)?;
    existing.hide(&settings.dir, "ansible")?;
    if settings.kubernetes.is_some() {
        existing.hide(&settings.dir, "helm")?;
    }
    Ok(existing)
}

/// New files as the nodes will read them.
fn sources(files: &[File]) -> impl Iterator<Item = SourceFile> {
    files.iter().map(|file| SourceFile { path: file.path.clone(), text: file.text.clone().into() })
}

/// Leaves the new pool out if the directory's pools already have its VIPs. Fails if a flag would
/// have no effect then, or if the name of the new pool is taken.
fn use_existing_pools(settings: &mut Settings, existing: &Existing) -> Result<(), Failure> {
    if !existing.has_manifests() {
        return Ok(());
    }
    let vips = std::mem::take(&mut settings.vips);
    let kept = existing.with(sources(&files::manifests(settings, Quorum::Majority))).load().desired;
    // The caller reports the errors.
    let Some(kept) = kept else { return Ok(()) };
    let declared: BTreeSet<_> = kept.pools.values().flat_map(|pool| &pool.addresses).collect();
    let is_declared = |entry: &String| {
        addresses::parse(entry)
            .is_ok_and(|range| range.vips(false).all(|it| declared.contains(&it)))
    };
    if !vips.iter().all(is_declared) {
        settings.vips = vips;
        if kept.pools.contains_key(&settings.pool) {
            let message = format!("pool {} already exists, with other VIPs", settings.pool);
            return Err(unusable(&message, "leave out --vips, or name a further pool with --pool"));
        }
    } else if settings.service.is_some() || settings.check.is_some() {
        let message = "--check and the kind of service apply to a new pool, and `init` adds none";
        return Err(unusable(message, "leave these flags out, and set the fields in your pools"));
    } else if settings.kubernetes.is_some() && !kept.pools.values().any(|it| it.is_on_demand()) {
        let help = "add `services: {}` to a pool, or name further addresses with --vips";
        return Err(unusable("no existing pool is for Kubernetes Services", help));
    }
    Ok(())
}

/// Prints the errors and warnings that `validate` would print. Returns the desired state if the
/// manifests are valid.
fn report_problems(listing: &Listing) -> Option<Desired> {
    let loaded = listing.load();
    if !loaded.diagnostics.is_empty() {
        let files: Vec<(&str, &[u8])> =
            listing.files.iter().map(|file| (&*file.path, &file.text[..])).collect();
        let report = Report { diagnostics: &loaded.diagnostics, files: &files, success: "" };
        eprintln!("{}", report.render(Format::Human, false).trim_end());
    }
    loaded.desired
}

/// Fails unless the nodes would read the intended cluster from the directory.
fn check_written(dir: &Path, intended: &Desired) -> Result<(), Failure> {
    if directory::read(dir).load().desired.as_ref() == Some(intended) {
        return Ok(());
    }
    let message = format!("the nodes would not read all new manifests in {}", dir.display());
    let help =
        "remove the `.rendezvipignore` or the link that hides them, or choose another directory";
    Err(Failure::new("RV0681", message, help))
}

/// Makes the directory a git repository unless it is one, and stages the files. The user reviews
/// and commits them.
fn stage<'a>(
    settings: &Settings,
    mut paths: impl Iterator<Item = &'a str>,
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
        Repository::open(dir).and_then(with_sha1)
    } else {
        creation.adopt(dir.join(".git"));
        RepositoryInitOptions::new()
            .initial_head("main")
            .and_then(|it| Repository::init_opts(dir, it))
    };
    let repository = repository.map_err(failed)?;
    let mut index = repository.index().map_err(failed)?;
    paths.try_for_each(|path| index.add_path(Path::new(path))).map_err(failed)?;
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
    existing: &Existing,
    deploy_key: Option<&str>,
    fingerprints: Option<&str>,
) -> String {
    let dir = settings.dir.display();
    let keys = settings.keys.display();
    let mut text = format!("Created the cluster {} in {dir}:\n", settings.cluster);
    for path in vendored::shortened(files.iter().map(|file| file.path.as_str())) {
        let _ = writeln!(text, "  {path}");
    }
    if existing.has_manifests() {
        let kept = some(existing.manifests().map(printable), LISTED_FILES);
        let _ = writeln!(text, "\nKept your pools in {kept}.");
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
