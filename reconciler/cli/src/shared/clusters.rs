//! The clusters of a directory: usually one, or one for each folder with a Cluster document.

use std::fs;
use std::path::{Path, PathBuf};

use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_manifest::diagnostic::{Diagnostic, printable, quoted};
use rendezvip_manifest::sites::{self, Readers, Site};
use rendezvip_manifest::{declared, listing};
use rendezvip_types::failure::Failure;
use rendezvip_types::text;

/// The manifests of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterListing {
    /// The name in the Cluster document. Empty without one.
    pub name: String,
    /// The cluster's folder, relative to the directory. Empty if it is the only one.
    pub folder: String,
    /// The cluster's files, and the findings for those that could not be read.
    pub listing: Listing,
}

/// The clusters of a directory, ordered by folder.
#[derive(Debug, Clone)]
pub(crate) struct Clusters {
    /// At least one.
    pub each: Vec<ClusterListing>,
    /// Findings that apply to no single cluster.
    pub findings: Vec<Diagnostic>,
}

/// Divides a listing. With a name, only that cluster counts.
pub(crate) fn divide(listing: &Listing, name: Option<&str>) -> Result<Clusters, Failure> {
    let mut sites = sites::find(&listing.files);
    let mut findings = sites::check(&sites, &listing.files);
    let named = |site: &Site| name.is_none_or(|name| site.name == name);
    if let Some(name) = name
        && !sites.iter().any(named)
    {
        let known: Vec<&str> = sites.iter().map(|site| site.name.as_str()).take(20).collect();
        let message = format!("--cluster names {}, which is no declared cluster", quoted(name));
        return Err(Failure::new(
            "RV0646",
            message,
            format!("declared: {}", printable(&known.join(", "))),
        ));
    }
    if sites.len() < 2 {
        let name = sites.pop().map(|site| site.name).unwrap_or_default();
        return Ok(Clusters {
            each: vec![ClusterListing { name, folder: String::new(), listing: listing.clone() }],
            findings,
        });
    }
    if name.is_some() {
        sites.retain(named);
    }
    let readers = Readers::new(&sites);
    let empty = |site: &Site| ClusterListing {
        name: site.name.clone(),
        folder: site.folder.clone(),
        listing: Listing::default(),
    };
    let mut each: Vec<ClusterListing> = sites.iter().map(empty).collect();
    for file in &listing.files {
        for at in readers.of(&file.path) {
            each[at].listing.files.push(file.clone());
        }
    }
    for link in &listing.links {
        for at in readers.of(&link.path) {
            each[at].listing.links.push(link.clone());
        }
    }
    for finding in &listing.diagnostics {
        let affected = readers.of(&finding.place.file);
        if affected.is_empty() {
            findings.push(finding.clone());
        }
        for at in affected {
            each[at].listing.diagnostics.push(finding.clone());
        }
    }
    if name.is_some() {
        findings.clear();
    }
    Ok(Clusters { each, findings })
}

/// The manifests of this cluster at another time or place; none if it was not declared there. A
/// cluster that is alone may have had another name.
pub(crate) fn counterpart<'a>(clusters: &'a [ClusterListing], name: &str) -> Option<&'a Listing> {
    match clusters {
        [only] => Some(&only.listing),
        _ => clusters.iter().find(|it| it.name == name).map(|it| &it.listing),
    }
}

/// For the directory of a team: the directory above it that has its Cluster, and the path from
/// there to `dir`. `None` unless a Cluster with borders is there.
pub(crate) fn around_team(dir: &Path) -> Option<(PathBuf, String)> {
    let own = dir.canonicalize().ok()?;
    let root = match declared_above(&own) {
        Some(file) => file.parent()?.to_owned(),
        // An included directory is beside those of its clusters.
        None => own.ancestors().find(|it| it.join(".git").exists())?.to_owned(),
    };
    let below = own.strip_prefix(&root).ok().filter(|below| *below != Path::new(""))?;
    let has_borders = |text: &[u8]| {
        text::lossy(text).contains("borders")
            && declared::read(text).clusters.iter().any(|it| it.has_borders)
    };
    if !sites::find(&directory::read(&own).files).is_empty()
        || !directory::read(&root).files.iter().any(|file| has_borders(&file.text))
    {
        return None;
    }
    let up: PathBuf = below.iter().map(|_| "..").collect();
    let above = if dir == Path::new(".") { up } else { dir.join(up) };
    Some((above, below.to_str()?.to_owned()))
}

/// The file with the Cluster to which the manifests in `dir` already belong. The search goes up to
/// the top of the clone, and outside a clone to the parent.
pub(crate) fn declared_above(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    let levels = dir.ancestors().position(|it| it.join(".git").exists()).unwrap_or(1);
    for above in dir.ancestors().skip(1).take(levels) {
        for entry in fs::read_dir(above).into_iter().flatten().flatten() {
            let path = entry.path();
            if listing::is_input(&entry.file_name().to_string_lossy())
                && path.is_file()
                && fs::read(&path).is_ok_and(|text| !declared::read(&text).clusters.is_empty())
            {
                return Some(path);
            }
        }
    }
    None
}
