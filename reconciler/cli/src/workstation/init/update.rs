//! `rendezvip init --update`: brings an existing repository to the version of this binary.
//!
//! The command computes all changes before it writes the first one. After a failed write, it can
//! run again.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use git2::Repository;
use rendezvip_agent::source::git::tree::with_sha1;

use super::binary::{self, Binary};
use super::files::{self, File};
use super::here::MANIFESTS;
use super::remote::{Forge, Remote};
use super::settings::{self, Init, unusable};
use super::{creation, gitea, pipeline, readme, software, vendored};
use crate::shared::clusters;
use rendezvip_agent::disk::draft::Draft;
use rendezvip_agent::disk::text_file;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_import::shell::quoted;
use rendezvip_manifest::foreign;
use rendezvip_types::failure::Failure;

const ADD_PLAYBOOK: &str = "`rendezvip init --to-ansible FILE` adds one, with the file that \
                            `rendezvip init --invite` writes on a node";

/// The changes to a repository.
struct Update {
    dir: PathBuf,
    /// The new text of each file that changes, or `None` to remove the file.
    changes: BTreeMap<String, Option<String>>,
    /// Paragraphs for the user.
    notes: Vec<String>,
}

/// Updates the repository, and returns the text for the user.
pub(super) fn run(args: &Init) -> Result<String, Failure> {
    let dir = args.dir();
    let manifests = directory::read(&dir);
    if !manifests.files.iter().any(|file| foreign::has_manifest(&file.text)) {
        return Err(unusable(
            &format!("{} has no manifests", dir.display()),
            "name the top directory of the repository",
        ));
    }
    let forges = forges(&dir, args.forge);
    let repository = Repository::open(&dir).and_then(with_sha1);
    if let Err(error) = &repository
        && (!forges.is_empty() || !dir.join(files::VARIABLES).exists())
    {
        let message =
            format!("cannot open {} as a git repository: {}", dir.display(), error.message());
        let help = crate::shared::host_git::format_remedy(error);
        return Err(unusable(&message, help.unwrap_or("name the top directory of a clone")));
    }
    let package = args.package.as_deref().map(settings::package).transpose()?;
    // The user may have renamed the workflow, which still needs its scripts.
    let has_pipeline = !forges.is_empty() || dir.join(".rendezvip/job.py").exists();
    let binary =
        if has_pipeline { Some(Binary::read(args.runner_binary.as_deref())?) } else { None };

    let mut update = Update { dir, changes: BTreeMap::new(), notes: Vec::new() };
    update.notes.extend(crate::release_0_7::of_repository(&manifests));
    update.vendored_files(binary.as_ref())?;
    update.ansible(package.as_deref())?;
    update.readme(forges.first().copied().unwrap_or(Forge::None))?;
    for forge in forges {
        update.workflow(forge, waits_for_other_sites(&manifests))?;
    }
    update.refuse_links()?;

    if let (Some(binary), Ok(repository)) = (&binary, &repository) {
        binary
            .store(repository)
            .map_err(|error| creation::unwritable(repository.path(), &error.message()))?;
        update.notes.extend(pipeline::warnings(binary, package.as_deref()));
    }
    update.write()?;
    Ok(update.summary(repository.is_ok(), has_pipeline))
}

/// The forges whose workflow is in the repository, and the one to add.
fn forges(dir: &Path, added: Option<Forge>) -> Vec<Forge> {
    let has_workflow =
        |forge| pipeline::workflow(forge, dir).is_some_and(|file| dir.join(file.path).exists());
    let all = [Forge::Github, Forge::Gitlab, Forge::Gitea];
    all.into_iter().filter(|forge| added == Some(*forge) || has_workflow(*forge)).collect()
}

/// Whether a cluster has `rollout.after`, and so loads commits after their job has ended.
fn waits_for_other_sites(manifests: &Listing) -> bool {
    let Ok(clusters) = clusters::divide(manifests, None) else { return false };
    let mut declared = clusters.each.iter().filter_map(|cluster| cluster.listing.load().desired);
    declared.any(|desired| !desired.cluster.rollout.after.is_empty())
}

impl Update {
    /// The text of a file, or `None` if it does not exist.
    fn read(&self, path: &str) -> Result<Option<String>, Failure> {
        let path = self.dir.join(path);
        match text_file::read(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unreadable(&path, &error)),
        }
    }

    fn set(&mut self, path: &str, text: String) -> Result<(), Failure> {
        if self.read(path)?.as_ref() != Some(&text) {
            self.changes.insert(path.to_owned(), Some(text));
        }
        Ok(())
    }

    fn vendored_files(&mut self, binary: Option<&Binary>) -> Result<(), Failure> {
        let files = vendored::files(binary);
        if self.dir.join(vendored::DIRECTORY).is_dir() {
            let removed = self.remove_others(vendored::DIRECTORY, &files);
            removed.map_err(|error| unreadable(&self.dir.join(vendored::DIRECTORY), &error))?;
        }
        for file in files {
            self.set(&file.path, file.text)?;
        }
        Ok(())
    }

    /// Removes the files below `directory` that this version no longer has.
    fn remove_others(&mut self, directory: &str, kept: &[File]) -> io::Result<()> {
        for entry in fs::read_dir(self.dir.join(directory))? {
            let entry = entry?;
            if entry.file_name() == "__pycache__" {
                continue;
            }
            let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() {
                self.remove_others(&path, kept)?;
            } else if !kept.iter().any(|file| file.path == path) {
                self.changes.insert(path, None);
            }
        }
        Ok(())
    }

    fn ansible(&mut self, package: Option<&Path>) -> Result<(), Failure> {
        if self.read("ansible.cfg")?.is_some_and(|config| !config.contains(files::COLLECTIONS)) {
            self.notes.push(format!(
                "Put {} first in `collections_path` of ansible.cfg.",
                files::COLLECTIONS
            ));
        }
        if !self.dir.join(files::PLAYBOOK).exists() && self.dir.join(MANIFESTS).exists() {
            self.notes.push(format!("The repository has no playbook. {ADD_PLAYBOOK}."));
        }

        let mut variables = self.read(files::VARIABLES)?.unwrap_or_default();
        if let Some(package) = package {
            if variables.is_empty() {
                return Err(unusable("--package needs a playbook", ADD_PLAYBOOK));
            }
            let Some(line) = variables.lines().find(|line| line.starts_with("node_package_src: "))
            else {
                let message =
                    format!("{} names no package that --package could replace", files::VARIABLES);
                return Err(unusable(
                    &message,
                    "leave out --package, and set `node_binary_src` to the new binary",
                ));
            };
            variables =
                variables.replace(line, &format!("node_package_src: {}", files::portable(package)));
            self.set(files::VARIABLES, variables.clone())?;
        }
        self.pin(&variables, package)?;
        for key in ["node_binary_src", "node_package_src"] {
            if let Some(source) = value_of(&variables, key) {
                self.notes.push(format!(
                    "The nodes get {source} ({key} in {}).\n\
                     Unless they run version {} already, make sure that this file has it, and upgrade them:\n  \
                     ansible-playbook rendezvip.rendezvip.upgrade",
                    files::VARIABLES,
                    env!("CARGO_PKG_VERSION")
                ));
                break;
            }
        }
        Ok(())
    }

    /// Moves an existing `node_version` to the version that the nodes get from now on.
    fn pin(&mut self, variables: &str, package: Option<&Path>) -> Result<(), Failure> {
        const KEY: &str = "\nnode_version: ";
        let Some((before, after)) = variables.split_once(KEY) else { return Ok(()) };
        let (value, rest) = after.split_at(after.find(char::is_whitespace).unwrap_or(after.len()));
        let old = value.trim_matches(['"', '\'']);
        let new = software::version_to_pin(package);
        // The user may have replaced the number with a template.
        if old == new || !old.starts_with(|sign: char| sign.is_ascii_digit()) {
            return Ok(());
        }
        if package.is_none() && value_of(variables, "node_binary_src").is_none() {
            self.notes.push(format!(
                "The nodes stay pinned to {old}. To upgrade them, add --package FILE, or change \
                 node_version in {}.",
                files::VARIABLES
            ));
            return Ok(());
        }
        self.notes.push(format!("node_version now pins the nodes to {new} instead of {old}."));
        self.set(files::VARIABLES, format!("{before}{KEY}\"{new}\"{rest}"))
    }

    /// Adds the README to a repository of `init`, or the status link to an unedited README.
    fn readme(&mut self, forge: Forge) -> Result<(), Failure> {
        let Some(playbook) = self.read(files::PLAYBOOK)? else { return Ok(()) };
        let has_git = !playbook.contains("node_source.directory");
        let variables = self.read(files::VARIABLES)?.unwrap_or_default();
        let remote =
            value_of(&variables, "url").and_then(|url| Remote::parse(url.trim_matches('"')).ok());
        let readme = readme::of(forge, remote.as_ref(), has_git);
        if self
            .read(&readme.path)?
            .is_none_or(|text| text == readme::of(Forge::None, None, has_git).text)
        {
            self.set(&readme.path, readme.text)?;
        }
        Ok(())
    }

    fn workflow(&mut self, forge: Forge, needs_schedule: bool) -> Result<(), Failure> {
        let Some(shipped) = pipeline::workflow(forge, &self.dir) else { return Ok(()) };
        if forge == Forge::Gitea {
            self.notes.extend(gitea::warning(&self.dir));
        }
        let mut text = match self.read(&shipped.path)? {
            Some(own) if own.contains(".rendezvip/job.py") => own,
            Some(_) => {
                return Err(unusable(
                    &format!("{} does not call .rendezvip/job.py", shipped.path),
                    "move that file away to get the current workflow",
                ));
            }
            None => {
                self.notes.push(pipeline::setup(forge).to_owned());
                shipped.text
            }
        };
        if needs_schedule && !text.contains("\n  schedule:") {
            text = text.replace("\n  # schedule: [", "\n  schedule: [");
        }
        self.set(&shipped.path, text)?;

        let Some(entry_point) = pipeline::entry_point(forge) else { return Ok(()) };
        match self.read(&entry_point.path)? {
            None => self.set(&entry_point.path, entry_point.text)?,
            Some(own) if own.contains(&shipped.path) => {}
            Some(_) => self.notes.push(format!(
                "Add `- local: {}` to `include` in {}.",
                shipped.path, entry_point.path
            )),
        }
        Ok(())
    }

    /// The symbolic link on the way to a file of the repository, if there is one.
    fn link_in(&self, path: &str) -> Option<PathBuf> {
        let parts = Path::new(path).ancestors().filter(|part| !part.as_os_str().is_empty());
        parts.map(|part| self.dir.join(part)).find(|part| part.is_symlink())
    }

    /// A commit can contain a link, which must not lead the update to files outside the repository.
    fn refuse_links(&self) -> Result<(), Failure> {
        match self.changes.keys().find_map(|path| self.link_in(path)) {
            Some(link) => Err(unusable(
                &format!("{} is a symbolic link", link.display()),
                "replace it with a copy",
            )),
            None => Ok(()),
        }
    }

    fn write(&self) -> Result<(), Failure> {
        for (path, text) in &self.changes {
            let path = self.dir.join(path);
            let written = match text {
                Some(text) => replace(&path, text),
                None => fs::remove_file(&path),
            };
            written.map_err(|error| creation::unwritable(&path, &error))?;
        }
        Ok(())
    }

    fn summary(&self, has_git: bool, has_pipeline: bool) -> String {
        let version = env!("CARGO_PKG_VERSION");
        let paths = vendored::shortened(self.changes.keys().map(String::as_str));
        let mut text = if paths.is_empty() {
            format!("The repository already has the files of rendezvip {version}.\n")
        } else {
            format!("Updated these files to rendezvip {version}:\n  {}\n", paths.join("\n  "))
        };
        for note in &self.notes {
            let _ = writeln!(text, "\n{note}");
        }

        let mut steps = Vec::new();
        if has_pipeline {
            steps.push(format!("git push origin {}", binary::REFSPEC));
        }
        if has_git && !paths.is_empty() {
            let paths: Vec<String> = paths.iter().map(|path| quoted(path)).collect();
            steps.push(format!("git add -- {}", paths.join(" ")));
            steps.push(format!("git commit -m 'Update the files of rendezvip to {version}'"));
            steps.push(
                "git push origin HEAD    # or open a pull request, if the branch is protected"
                    .to_owned(),
            );
        }
        if !steps.is_empty() {
            if self.dir != Path::new(".") {
                steps.insert(0, format!("cd {}", quoted(&self.dir.to_string_lossy())));
            }
            let _ = writeln!(text, "\nNext:\n  {}", steps.join("\n  "));
        }
        text
    }
}

/// The first value of a key that is on the key's own line.
fn value_of<'a>(yaml: &'a str, key: &str) -> Option<&'a str> {
    yaml.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": "))
}

/// Replaces a file in one step, so that a full disk does not cost its old content.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    Draft::like_existing(path, text.as_bytes())?.commit()
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    unusable(
        &format!("cannot read {}: {error}", path.display()),
        "check its permissions, and that it is UTF-8",
    )
}
