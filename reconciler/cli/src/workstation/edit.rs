//! A change to the manifests in a clone, for `rendezvip node`, `vip` and `move`: all files change,
//! or none.

mod disk;
mod first_node;
mod next;
pub(crate) mod pool;
mod team;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::shared::clusters::{self, ClusterListing};
use crate::shared::status_branch::{Pools, StatusBranch};
use crate::terminal;
use crate::workstation::findings;
use crate::workstation::plan::{self, Forecast, Plan};
use disk::{Files, uneditable};
pub(crate) use first_node::WithoutNodes;
pub(crate) use next::HostWork;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_manifest::agent_file::STATUS_BRANCH;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_manifest::diagnostic::{Diagnostic, Location, in_order};
use rendezvip_manifest::foreign;
use rendezvip_manifest::kinds::API_VERSION;
use rendezvip_manifest::listing::LOCK_FILE;
use rendezvip_manifest::{Loaded, SourceFile, borders, tree};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;
use rendezvip_types::text;
use rendezvip_types::vip::Vip;
pub(crate) use team::Team;
pub(crate) use yaml::Document;
use yaml::text_of;

/// Maximum number of names that an error lists.
pub(crate) const LISTED: usize = 20;

/// The manifests to change.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The directory with the manifests
    #[arg(long = "repo", visible_alias = "dir", value_name = "DIR", default_value = ".")]
    #[arg(global = true)]
    pub dir: PathBuf,
    /// The cluster, if DIR has several [default: the one that declares the node, pool or VIP]
    #[arg(long, value_name = "NAME", global = true)]
    cluster: Option<String>,
}

/// The kinds of documents that commands change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Node,
    Pool,
}

/// Valid manifests, and the edits so far.
#[derive(Debug)]
pub(crate) struct Edit {
    /// The desired state of the cluster. A command changes it along with the files, which must load
    /// as exactly this state.
    pub desired: Desired,
    dir: PathBuf,
    /// The path from `dir` to the directory of a team in which the command runs.
    here: Option<String>,
    listing: Listing,
    before: Clusters,
    /// The place of each document's name, and its number in the file.
    documents: BTreeMap<(Kind, String), (Location, usize)>,
    changed: Files,
    /// The trailer of the commit, for the risk that is the purpose of the command.
    trailer: Option<String>,
}

/// All clusters of a directory, without an error.
#[derive(Debug)]
struct Clusters {
    each: Vec<(ClusterListing, Desired)>,
    warnings: Vec<Diagnostic>,
}

impl Clusters {
    /// Prints the findings if one is an error.
    fn load(listing: &Listing) -> Result<Option<Self>, Failure> {
        let clusters::Clusters { each: all, findings: mut diagnostics } =
            clusters::divide(listing, None)?;
        let count = all.len();
        let mut each = Vec::new();
        for cluster in all {
            let loaded = cluster.listing.load();
            diagnostics.extend(loaded.diagnostics);
            each.extend(loaded.desired.map(|desired| (cluster, desired)));
        }
        let diagnostics = in_order(diagnostics);
        if each.len() == count && !diagnostics.iter().any(Diagnostic::is_error) {
            return Ok(Some(Self { each, warnings: diagnostics }));
        }
        plan::print_findings(
            listing,
            &Loaded { diagnostics, ..Loaded::default() },
            findings::Format::Human,
            "",
        );
        Ok(None)
    }
}

impl Edit {
    /// Reads the manifests. Of several clusters, it chooses the one that declares `node`.
    pub(crate) fn open(target: &Target, node: &NodeName) -> Result<Self, Failure> {
        Self::open_where(target, node, |desired| desired.nodes.contains_key(node))
    }

    /// Reads the manifests. Of several clusters, it chooses the one that serves Services.
    pub(crate) fn open_for_services(target: &Target) -> Result<Self, Failure> {
        Self::open_where(target, &"the Services", |desired| {
            desired.pools.values().any(|pool| pool.is_on_demand())
        })
    }

    /// Reads the manifests. Of several clusters, it chooses the one that `declares` the subject of
    /// the command.
    pub(crate) fn open_where(
        target: &Target,
        subject: &dyn Display,
        declares: impl Fn(&Desired) -> bool,
    ) -> Result<Self, Failure> {
        let (above, here) = clusters::around_team(&target.dir).unzip();
        let dir = above.unwrap_or_else(|| target.dir.clone());
        let has_border = |desired: &Desired| here.is_some() && !desired.cluster.borders.is_empty();
        let listing = directory::read(&dir);
        let Some(before) = Clusters::load(&listing)? else {
            let help = "fix them first, or name their directory with --repo";
            return Err(refusal("the manifests have errors", help));
        };
        let is_meant = |(cluster, desired): &&(ClusterListing, Desired)| match &target.cluster {
            Some(name) => cluster.name == *name,
            None => before.each.len() == 1 || declares(desired) || has_border(desired),
        };
        let [(cluster, desired)] = before.each.iter().filter(is_meant).collect::<Vec<_>>()[..]
        else {
            let message = match &target.cluster {
                Some(name) => format!("--cluster names `{name}`, which is no declared cluster"),
                None => format!("cannot tell the cluster of {subject}"),
            };
            let known = some(before.each.iter().map(|(cluster, _)| &cluster.name), LISTED);
            return Err(Failure::new(
                "RV0646",
                message,
                format!("name one with --cluster: {known}"),
            ));
        };
        let desired = desired.clone();
        let documents = cluster.listing.files.iter().flat_map(documents).collect();
        Ok(Self {
            desired,
            dir,
            here,
            listing,
            before,
            documents,
            changed: Files::new(),
            trailer: None,
        })
    }

    /// All clusters of the directory, before the change.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &Desired> {
        self.before.each.iter().map(|(_, desired)| desired)
    }

    /// The cluster's status, if the clone has one.
    pub(crate) fn status(&self) -> Option<Snapshot> {
        self.reported(Pools::All)
    }

    fn reported(&self, pools: Pools) -> Option<Snapshot> {
        let cluster = Some(self.desired.cluster.name.as_str());
        StatusBranch::open(&self.dir, STATUS_BRANCH, cluster).ok()?.reported(pools).ok()
    }

    /// Lets the printed commit accept that this VIP stops.
    pub(crate) fn accept_removal(&mut self, vip: Vip) {
        self.trailer = Some(format!("{}: removed {vip}", plan::TRAILER));
    }

    /// Refuses a cluster with `nodesFrom`. `help` says what takes the command's place there.
    pub(crate) fn with_declared_nodes(self, help: &str) -> Result<Self, Failure> {
        if !self.desired.has_roster() {
            return Ok(self);
        }
        let name = &self.desired.cluster.name;
        Err(refusal(format!("cluster {name} has `nodesFrom`, so it declares no nodes"), help))
    }

    /// A declared node.
    pub(crate) fn node(&mut self, name: &NodeName) -> Result<&mut Node, Failure> {
        let help = format!("declared: {}", some(self.desired.nodes.keys(), LISTED));
        let undeclared = || Failure::new("RV0640", format!("{name} is not a declared node"), help);
        self.desired.nodes.get_mut(name).ok_or_else(undeclared)
    }

    /// File, line and column of a document's name, for a message.
    pub(crate) fn place(&self, kind: Kind, name: &str) -> String {
        self.documents
            .get(&(kind, name.to_owned()))
            .map(|(place, _)| place.to_string())
            .unwrap_or_default()
    }

    /// The path and the current text of a document's file.
    pub(crate) fn read(&self, kind: Kind, name: &str) -> Result<(String, Document), Failure> {
        let missing = || uneditable(name, &"its document was not found");
        let (place, index) = self.documents.get(&(kind, name.to_owned())).ok_or_else(missing)?;
        let mut text = text::strict(self.bytes(&place.file))
            .map_err(|why| uneditable(&place.file, &format!("it {why}")))?
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        if !text.ends_with('\n') {
            text.push('\n');
        }
        Ok((place.file.to_string(), Document { text, index: *index }))
    }

    /// Edits a document. Its file becomes UTF-8, keeps CR LF and a byte order mark, and is removed
    /// if no text is left.
    pub(crate) fn change(
        &mut self,
        kind: Kind,
        name: &str,
        change: impl FnOnce(&mut Document) -> Option<()>,
    ) -> Result<(), Failure> {
        let (path, mut document) = self.read(kind, name)?;
        change(&mut document).ok_or_else(|| unsupported(&path))?;
        let old = text::lossy(self.bytes(&path));
        let mark = if text::has_mark(self.bytes(&path)) { "\u{feff}" } else { "" };
        let text =
            if old.contains("\r\n") { document.text.replace('\n', "\r\n") } else { document.text };
        self.changed.insert(path, (!text.is_empty()).then(|| format!("{mark}{text}").into_bytes()));
        Ok(())
    }

    /// Makes the same edit in many documents, and reads each file once.
    pub(crate) fn change_each(
        &mut self,
        kind: Kind,
        names: &[String],
        change: impl Fn(&mut Document) -> Option<()>,
    ) -> Result<(), Failure> {
        // For each file: the name of one document, and the numbers of all.
        let mut files = BTreeMap::new();
        for name in names {
            if let Some((place, number)) = self.documents.get(&(kind, name.clone())) {
                let (_, numbers) =
                    files.entry(place.file.clone()).or_insert((name, BTreeSet::new()));
                numbers.insert(*number);
            }
        }
        for (name, numbers) in files.into_values() {
            self.change(kind, name, |file| file.change_each(&numbers, &change))?;
        }
        Ok(())
    }

    /// Removes a document, and its file if that has no other.
    pub(crate) fn delete(&mut self, kind: Kind, name: &str) -> Result<(), Failure> {
        let (path, _) = self.read(kind, name)?;
        self.change(kind, name, |document| {
            if !document.is_alone() {
                return document.delete();
            }
            document.text.clear();
            Some(())
        })?;
        // Nodes refuse a file that has lost all its manifests.
        let rest = self.bytes(&path);
        if !rest.is_empty() && !foreign::is_ours(rest) {
            let message = format!("{path} would keep only documents of other programs");
            return Err(refusal(message, "move them into a file of their own"));
        }
        self.find_documents(&path);
        Ok(())
    }

    /// Edits a pool in a way that renames it, or adds a document after it.
    pub(crate) fn reshape(
        &mut self,
        pool: &str,
        change: impl FnOnce(&mut Document) -> Option<()>,
    ) -> Result<(), Failure> {
        let (path, _) = self.read(Kind::Pool, pool)?;
        self.change(Kind::Pool, pool, change)?;
        self.find_documents(&path);
        Ok(())
    }

    /// Numbers the documents of a file again, after one was added or removed.
    pub(crate) fn find_documents(&mut self, path: &str) {
        let file = SourceFile { path: path.to_owned(), text: self.bytes(path).to_vec() };
        self.documents.retain(|_, (place, _)| &*place.file != path);
        self.documents.extend(documents(&file));
    }

    /// Adds a file.
    pub(crate) fn create(&mut self, path: String, text: String) -> Result<(), Failure> {
        if self.dir.join(&path).symlink_metadata().is_ok() {
            return Err(refusal(format!("{path} already exists"), "rename or remove that file"));
        }
        self.changed.insert(path, Some(text.into_bytes()));
        Ok(())
    }

    /// Adds a file with pools. Their defaults follow from its text, so it is loaded with the rest.
    pub(crate) fn declare(&mut self, file: SourceFile) -> Result<(), Failure> {
        self.create(file.path, text::lossy(&file.text).into_owned())?;
        let name = &self.desired.cluster.name;
        let mut clusters = self.loaded()?.each.into_iter().map(|(_, desired)| desired);
        if let Some(desired) = clusters.find(|it| it.cluster.name == *name) {
            self.desired = desired;
        }
        Ok(())
    }

    /// The content of a file, with the edits so far.
    fn bytes(&self, path: &str) -> &[u8] {
        if let Some(changed) = self.changed.get(path) {
            return changed.as_deref().unwrap_or_default();
        }
        match self.listing.files.iter().find(|file| file.path == path) {
            Some(file) => &file.text,
            None => &[],
        }
    }

    /// Checks the result, writes the files, and prints the plan and the next commands. `subject` is
    /// the commit's message.
    pub(crate) fn finish(
        self,
        subject: &str,
        notes: &[String],
        work: &HostWork,
    ) -> Result<(), Failure> {
        let after = self.checked()?;
        let followed = match self.reported(Pools::First).and_then(|status| status.revision) {
            Some(Revision::Git { branch, .. }) => Some(branch.to_string()),
            _ => None,
        };
        let mut files = self.changed;
        let mut plans = String::new();
        let has_several = after.each.len() > 1;
        // A shared file changes several clusters.
        for ((cluster, new), (_, old)) in after.each.into_iter().zip(self.before.each) {
            if new == old {
                continue;
            }
            let forecast = Forecast::new(new, None);
            let lock = Path::new(&cluster.folder).join(LOCK_FILE);
            if self.dir.join(&lock).exists() {
                files.insert(
                    lock.to_string_lossy().into_owned(),
                    Some(plan::lock(&forecast).into_bytes()),
                );
            }
            let mut plan = Plan::new(
                forecast,
                Some((Forecast::new(old, None), "the previous files".to_owned())),
            );
            plan::add_untried(&mut plan);
            let title =
                if has_several { format!("Cluster {}: ", cluster.name) } else { String::new() };
            plans += &format!("\n{title}{}", plan::human(&plan, false));
        }
        let mut text = String::new();
        for (path, bytes) in &files {
            let verb = if self.dir.join(path).exists() { "Changed" } else { "Created" };
            text += &format!("{} {path}\n", if bytes.is_some() { verb } else { "Removed" });
        }
        disk::write(&self.dir, &files)?;

        let is_new =
            |it: &&Diagnostic| self.before.warnings.iter().all(|old| old.message != it.message);
        for warning in after.warnings.iter().filter(is_new) {
            text += &format!("{warning}\n");
            text.extend(warning.help.iter().map(|help| format!("  = help: {help}\n")));
        }
        text.extend(notes.iter().map(|note| format!("{note}\n")));
        text += &plans;
        if StatusBranch::open(&self.dir, STATUS_BRANCH, None)
            .is_ok_and(|branch| branch.has_origin())
        {
            text += "\nThis plan assumes healthy nodes. `rendezvip plan --running --fetch` compares with the cluster.\n";
        }
        // The result is valid only together with the earlier edits that it was checked with.
        let earlier = next::unstaged_manifests(&self.dir, &self.listing);
        let paths: BTreeSet<&str> = files.keys().chain(&earlier).map(String::as_str).collect();
        let paths = Vec::from_iter(paths);
        let commit = next::Commit {
            paths: &paths,
            subject,
            trailer: self.trailer.as_deref(),
            followed: followed.as_deref(),
        };
        let steps = next::steps(&self.dir, &commit, work, &self.desired.cluster.name, has_several);
        terminal::print(&format!("{text}\n{steps}"));
        Ok(())
    }

    /// Whether the files declare what the command intends. Digests, virtual MAC addresses and a
    /// pool's border follow from the rest.
    fn is_intended(&self, found: &Desired) -> bool {
        let mut intended = Desired {
            digest: found.digest,
            readings: found.readings.clone(),
            ..self.desired.clone()
        };
        for (pool, found) in intended.pools.values_mut().zip(found.pools.values()) {
            pool.macs.clone_from(&found.macs);
            if let Some(border) = borders::of_pool(&found.about) {
                pool.about.annotations.insert(borders::ANNOTATION.to_owned(), border.to_owned());
            }
        }
        intended == *found
    }

    /// The clusters after the change, if they are valid and declare what the command intends.
    fn checked(&self) -> Result<Clusters, Failure> {
        let after = self.loaded()?;
        if after.each.iter().any(|(_, found)| self.is_intended(found)) {
            return Ok(after);
        }
        Err(unsupported(&some(self.changed.keys(), LISTED)))
    }

    /// The clusters after the change, if they are valid.
    fn loaded(&self) -> Result<Clusters, Failure> {
        let mut listing = self.listing.clone();
        listing.files.retain(|file| !self.changed.contains_key(&file.path));
        let written =
            self.changed.iter().filter_map(|(path, text)| Some((path.clone(), text.clone()?)));
        listing.files.extend(written.map(|(path, text)| SourceFile { path, text }));
        listing.files.sort_by(|a, b| a.path.cmp(&b.path));
        Clusters::load(&listing)?.ok_or_else(|| {
            let help = "no file was changed; remove the cause first";
            refusal("the change would cause these errors", help)
        })
    }
}

/// The nodes and pools that a file declares.
fn documents(file: &SourceFile) -> Vec<((Kind, String), (Location, usize))> {
    let path = file.path.as_str().into();
    let documents = tree::read(&path, &text::lossy(&file.text)).documents;
    let mut found = Vec::new();
    for (index, document) in documents.iter().enumerate() {
        if let Some((kind, name)) = kind_and_name(&document.root)
            && let Some(text) = text_of(name)
        {
            let place = Location { file: path.clone(), span: name.span };
            found.push(((kind, text.to_owned()), (place, index)));
        }
    }
    found
}

fn kind_and_name(root: &tree::Node) -> Option<(Kind, &tree::Node)> {
    let kind = match (text_of(root.get("apiVersion")?)?, text_of(root.get("kind")?)?) {
        (API_VERSION, "Node") => Kind::Node,
        (API_VERSION, "VipPool") => Kind::Pool,
        _ => return None,
    };
    Some((kind, root.get("metadata")?.get("name")?))
}

fn unsupported(path: &str) -> Failure {
    uneditable(path, &"the command does not support its layout")
}

/// The error for a change that the manifests do not allow.
pub(crate) fn refusal(message: impl Into<String>, help: impl Into<String>) -> Failure {
    Failure::new("RV0685", message, help)
}
