//! `rendezvip lab DIR`: finds the user's cluster, and refuses it before the lab starts if it cannot
//! run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::shared::clusters;
use crate::workstation::findings::{Format, Report};
use crate::workstation::plan::Forecast;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_agent::source::manifest_paths::ManifestPaths;
use rendezvip_agent::source::scan::{Scan, scan};
use rendezvip_lab::rehearsal::manifests::{CANNOT_RUN, Input, check_limits};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// The facts about a cluster that the lab's closing advice needs.
pub(crate) struct Summary {
    /// The cluster's directory in the lab's repository.
    pub place: String,
    pub first_vip: String,
}

/// The manifests of a directory, or else the lab's own example.
pub(crate) fn input(directory: Option<&Path>, cluster: Option<String>) -> Result<Input, Failure> {
    let Some(directory) = directory else {
        if cluster.is_some() {
            let help = "name the directory that declares the cluster: `rendezvip lab DIR`";
            return Err(Failure::new(CANNOT_RUN, "--cluster needs a directory", help));
        }
        return Ok(Input::Example);
    };
    let refuse = |problem: String, help: &str| {
        let message = format!("cannot run the manifests in {}: {problem}", directory.display());
        Failure::new(CANNOT_RUN, message, help)
    };
    let help = "name the directory that has your pool files";
    let path = directory.canonicalize().map_err(|error| refuse(error.to_string(), help))?;
    if !path.is_dir() {
        return Err(refuse("it is not a directory".to_owned(), help));
    }
    if path.starts_with("/run") {
        return Err(refuse(
            "the lab has a /run of its own".to_owned(),
            "copy the directory elsewhere",
        ));
    }
    let reader = RefCell::new(Reader { directory: path.clone(), ..Reader::default() });
    let read = move || choose(&reader.borrow_mut().read(), cluster.as_deref());
    Ok(Input::Directory(path, Box::new(read)))
}

/// Reads the user's directory for each look of the live page.
#[derive(Default)]
struct Reader {
    directory: PathBuf,
    /// The latest manifests, and the state of the directory before they were read.
    latest: Option<(Scan, Listing)>,
    /// Files and directories beside `directory` that its clusters include.
    included: BTreeSet<PathBuf>,
    manifest_paths: ManifestPaths,
}

impl Reader {
    /// The manifests without the files of other programs, which may be secret or many.
    fn read(&mut self) -> Listing {
        let scan = scan(&self.directory, &self.included).ok();
        if let Some((known, listing)) = &self.latest
            && scan.as_ref() == Some(known)
        {
            return listing.clone();
        }
        let mut listing = directory::read(&self.directory);
        self.included = directory::included(&self.directory, &listing.files);
        self.manifest_paths.refuse_overwritten(&mut listing);
        self.manifest_paths.add(&listing);
        self.manifest_paths.forget_deleted(&listing);
        let loaded = listing.load();
        // The warnings about skipped files would vanish with them.
        let skipped: BTreeSet<String> = listing.skipped().map(str::to_owned).collect();
        let warnings = loaded.diagnostics.into_iter().filter(|it| !it.is_error());
        listing.diagnostics.extend(warnings.filter(|it| skipped.contains(&*it.place.file)));
        listing.files.retain(|file| !skipped.contains(&file.path));
        self.latest = scan.map(|scan| (scan, listing.clone()));
        listing
    }
}

/// The manifests of the only cluster, or of the one with this name.
fn choose(listing: &Listing, cluster: Option<&str>) -> Result<Listing, Failure> {
    let mut each = clusters::divide(listing, cluster)?.each;
    if each.len() == 1 {
        return Ok(each.remove(0).listing);
    }
    let names = some(each.iter().map(|cluster| printable(&cluster.name)), 10);
    let message = format!("the lab runs one cluster, and the directory declares {}", each.len());
    Err(Failure::new(CANNOT_RUN, message, format!("choose one with --cluster NAME: {names}")))
}

/// Checks that the lab can run the manifests, and leave its repository in `keep`. The error is the
/// text for the user.
pub(crate) fn check(input: &Input, keep: Option<&Path>) -> Result<Summary, String> {
    if let (Input::Directory(directory, _), Some(keep)) = (input, keep)
        && resolved(keep).starts_with(directory)
    {
        let message = format!("--keep names a place inside {}", directory.display());
        let help = "choose one outside: the lab's copy would declare every pool a second time";
        return Err(Failure::new(CANNOT_RUN, message, help).to_string());
    }
    let manifests = input.read().map_err(|failure| failure.to_string())?;
    let loaded = manifests.load();
    let files = manifests.listing.files.iter();
    let files: Vec<(&str, &[u8])> =
        files.map(|file| (file.path.as_str(), &file.text[..])).collect();
    let report = Report { diagnostics: &loaded.diagnostics, files: &files, success: "valid" };
    let Some(desired) = &loaded.desired else { return Err(report.render(Format::Human, false)) };
    check_limits(desired).map_err(|failure| failure.to_string())?;
    if !loaded.diagnostics.is_empty() {
        eprintln!("{}", report.render(Format::Human, false));
    }
    let first_vip = desired.pools.values().find_map(|pool| pool.addresses.first());
    Ok(Summary {
        place: input.place(&manifests),
        first_vip: first_vip.map(ToString::to_string).unwrap_or_default(),
    })
}

/// The absolute path without symbolic links, of which only the beginning has to exist.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |existing: &Path| {
        Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?))
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}

/// The owner of each VIP according to `rendezvip plan`, while all hosts but `dead` run.
pub(crate) fn plan(desired: &Desired, dead: Option<&str>) -> BTreeMap<IpAddr, String> {
    let alive: BTreeSet<NodeName> =
        desired.nodes.keys().filter(|node| Some(node.as_str()) != dead).cloned().collect();
    Forecast::new(desired.clone(), Some(&alive)).without_the_others().owners_by_address()
}
