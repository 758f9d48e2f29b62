//! Several clusters in one repository: each directory with a Cluster document is one, with all that
//! is below it.
//!
//! In: all files. Out: a [`Site`] for each cluster. Not here: the content of its files
//! (`manifest`), which site a command or a node reads (`cli`, `source.git.path`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::declared::{self, ClusterOutline};
use super::diagnostic::{Code, Diagnostic, Location, Span, meant, quoted};
use super::include::{folder_of, is_in, overlaps, target};
use super::{SourceFile, foreign, tree};
use rendezvip_types::phrase::some;
use rendezvip_types::text;

/// Maximum number of clusters in a message, and of findings that take a look at all clusters.
const MAX_LISTED: usize = 20;

/// A cluster among several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// The name in its Cluster document, valid or not.
    pub name: String,
    /// Its directory. Empty if the files declare one cluster alone, wherever the document is: all
    /// of them belong to it.
    pub folder: String,
    /// The directories and files that it includes.
    included: Vec<String>,
    place: Location,
    /// The clusters in its `rollout.after`, each with its place.
    after: Vec<(String, Span)>,
}

impl Site {
    /// Whether the file or directory with this path belongs to the cluster.
    pub fn has(&self, path: &str) -> bool {
        is_in(path, &self.folder) || self.included.iter().any(|included| is_in(path, included))
    }
}

/// The clusters that each path belongs to, for many paths and clusters.
#[derive(Debug)]
pub struct Readers<'a>(BTreeMap<&'a str, Vec<usize>>);

impl<'a> Readers<'a> {
    /// An index of these clusters.
    pub fn new(sites: &'a [Site]) -> Self {
        let mut by_path: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, site) in sites.iter().enumerate() {
            for path in site.included.iter().chain([&site.folder]) {
                by_path.entry(path).or_default().push(index);
            }
        }
        Self(by_path)
    }

    /// The positions of the clusters that [have](Site::has) this path.
    pub fn of(&self, path: &str) -> BTreeSet<usize> {
        let above = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path, ""]);
        above
            .filter(|above| is_in(path, above))
            .filter_map(|above| self.0.get(above))
            .flatten()
            .copied()
            .collect()
    }
}

/// The clusters that the files declare, by directory. A Cluster document below the directory of
/// another one makes no cluster of its own: whoever reads the upper directory finds both, and
/// refuses the second.
pub fn find(files: &[SourceFile]) -> Vec<Site> {
    arrange(files.iter().map(|file| (file.path.as_str(), declared(file))))
}

/// Like [`find`], for files of which only the Cluster documents are known.
pub fn arrange<'a>(files: impl IntoIterator<Item = (&'a str, Vec<ClusterOutline>)>) -> Vec<Site> {
    // A file beside the directory is there because a cluster includes it.
    let files = files.into_iter().filter(|(path, _)| is_in(path, ""));
    let mut sites: Vec<Site> =
        files.flat_map(|(path, clusters)| clusters.into_iter().map(|it| site(path, it))).collect();
    sites.sort_by(|a, b| (&a.folder, &a.place).cmp(&(&b.folder, &b.place)));
    let folders: BTreeSet<String> = sites.iter().map(|site| site.folder.clone()).collect();
    sites.dedup_by(|later, first| later.folder == first.folder);
    let above =
        |folder: &str| folder.match_indices('/').any(|(at, _)| folders.contains(&folder[..at]));
    sites.retain(|site| site.folder.is_empty() || !folders.contains("") && !above(&site.folder));
    if let [only] = &mut sites[..] {
        only.folder.clear();
    }
    sites
}

fn site(path: &str, cluster: ClusterOutline) -> Site {
    let folder = folder_of(path);
    let included = cluster.include.iter().filter_map(|entry| target(folder, entry));
    let included = included.filter(|path| !overlaps(path, folder)).collect();
    let place = Location { file: Arc::from(path), span: cluster.span };
    Site { name: cluster.name, folder: folder.to_owned(), included, place, after: cluster.after }
}

/// The Cluster documents of a file.
fn declared(file: &SourceFile) -> Vec<ClusterOutline> {
    let has_cluster = text::lossy(&file.text).contains("Cluster");
    if has_cluster { declared::read(&file.text).clusters } else { Vec::new() }
}

/// The paths to which the `include`s of a file lead, if they are beside the directory that is read.
pub fn included<'a>(
    file: &'a str,
    clusters: &'a [ClusterOutline],
) -> impl Iterator<Item = String> + 'a {
    let entries = clusters.iter().flat_map(|cluster| &cluster.include);
    entries.filter_map(|entry| target(folder_of(file), entry)).filter(|path| !is_in(path, ""))
}

/// The paths beside the directory to which the `include`s of all its files lead.
pub fn included_elsewhere(files: &[SourceFile]) -> BTreeSet<String> {
    files
        .iter()
        .flat_map(|file| included(&file.path, &declared(file)).collect::<Vec<_>>())
        .collect()
}

/// Entries of `rollout.after` that name no cluster.
fn unknown_clusters(sites: &[Site], named: &BTreeMap<&str, &Site>) -> Vec<Diagnostic> {
    let names: Vec<&str> = named.keys().copied().collect();
    let mut findings = Vec::new();
    for site in sites {
        for (after, span) in &site.after {
            if named.contains_key(after.as_str()) {
                continue;
            }
            let similar = if findings.len() < MAX_LISTED { meant(after, &names) } else { None };
            let help = match similar {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => format!("declared: {}", some(&names, MAX_LISTED)),
            };
            let message = format!("the repository declares no cluster {}", quoted(after));
            findings.push(
                Diagnostic::new(Code::BadRollout, &site.place.file, *span, message).help(help),
            );
        }
    }
    findings
}

/// Clusters that wait for each other, by one depth-first search.
fn cycles(named: &BTreeMap<&str, &Site>) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    // The position of each visited cluster in `path`, while it is there.
    let mut visited: BTreeMap<&str, Option<usize>> = BTreeMap::new();
    for (first, site) in named {
        if visited.contains_key(first) {
            continue;
        }
        visited.insert(first, Some(0));
        // Each cluster with the number of its entries that the search has followed.
        let mut path = vec![(*site, 0)];
        while let Some((site, followed)) = path.last_mut() {
            let site = *site;
            let Some((after, _)) = site.after.get(*followed) else {
                visited.insert(&site.name, None);
                path.pop();
                continue;
            };
            *followed += 1;
            // `cross` reports a cluster that waits for itself.
            if *after == site.name {
                continue;
            }
            let Some(next) = named.get(after.as_str()) else { continue };
            match visited.get(after.as_str()) {
                None => {
                    visited.insert(after, Some(path.len()));
                    path.push((next, 0));
                }
                Some(Some(at)) if findings.len() < MAX_LISTED => {
                    let others = path[at + 1..].iter().map(|(site, _)| &site.name);
                    let names: Vec<&String> = others.chain([after]).collect();
                    let message =
                        format!("these clusters wait for each other: {}", some(&names, MAX_LISTED));
                    let (_, span) = next.after[path[*at].1 - 1];
                    let cycle = Diagnostic::new(Code::BadRollout, &next.place.file, span, message);
                    findings.push(cycle.help("let one of them go first: remove its `after`"));
                }
                Some(_) => {}
            }
        }
    }
    findings
}

/// Mistakes among several clusters: one name for two, an order that never ends, and manifests that
/// belong to none.
pub fn check(sites: &[Site], files: &[SourceFile]) -> Vec<Diagnostic> {
    if sites.len() < 2 {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut named: BTreeMap<&str, &Site> = BTreeMap::new();
    for site in sites {
        let first = *named.entry(&site.name).or_insert(site);
        if first.folder != site.folder {
            let message = format!("a second Cluster is named {}", quoted(&site.name));
            let twice =
                Diagnostic::new(Code::SecondCluster, &site.place.file, site.place.span, message);
            findings.push(twice.label(format!("the first is at {}", first.place)).help(
                "give it another name: nodes tell clusters with one key apart by their names",
            ));
        }
    }
    findings.extend(unknown_clusters(sites, &named));
    findings.extend(cycles(&named));
    let readers = Readers::new(sites);
    let strays = files.iter().filter(|file| readers.of(&file.path).is_empty());
    for file in strays.filter(|file| foreign::is_ours(&file.text)) {
        // An unreadable file may be the missing Cluster, so its own error helps more.
        let path = Arc::from(&*file.path);
        let broken = match tree::text(&path, &file.text) {
            Ok(text) => tree::read(&path, &text).broken,
            Err(unreadable) => Some(unreadable),
        };
        if let Some(broken) = broken
            && text::lossy(&file.text).contains("Cluster")
        {
            findings.push(broken);
            continue;
        }
        // Node configurations may be beside the clusters.
        if !foreign::has_manifest(&file.text) {
            continue;
        }
        let message = "no cluster reads this file: neither its directory nor one above it has a `kind: Cluster`";
        let stray = Diagnostic::new(Code::PassedOver, &path, Span::FIRST, message);
        findings.push(
            stray.help(
                "move it into the directory of a cluster, name its directory in the `include` of one, or remove it",
            ),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(files: &[(&str, &str)]) -> Vec<SourceFile> {
        let text = |kind: &str, name: &str| {
            format!("apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n")
        };
        let file = |(path, what): &(&str, &str)| {
            let (kind, name) = what.split_once(' ').unwrap();
            SourceFile { path: (*path).to_owned(), text: text(kind, name).into_bytes() }
        };
        files.iter().map(file).collect()
    }

    fn found(all: &[(&str, &str)]) -> Vec<(String, String)> {
        find(&files(all)).into_iter().map(|site| (site.name, site.folder)).collect()
    }

    fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
        all.iter().map(|(name, folder)| ((*name).to_owned(), (*folder).to_owned())).collect()
    }

    #[test]
    fn every_folder_with_a_cluster_is_one() {
        let all = [
            ("paris/c.yaml", "Cluster paris"),
            ("berlin/a/c.yaml", "Cluster berlin"),
            ("berlin/n.yaml", "Node a"),
        ];
        assert_eq!(found(&all), pairs(&[("berlin", "berlin/a"), ("paris", "paris")]));
        let sites = find(&files(&all));
        let files = files(&all);
        let findings: Vec<String> = check(&sites, &files)
            .iter()
            .map(|it| format!("{} {}", it.place.file, it.code))
            .collect();
        assert_eq!(findings, ["berlin/n.yaml RV0117"]);
    }

    #[test]
    fn one_cluster_has_all_files() {
        assert_eq!(
            found(&[("cluster/c.yaml", "Cluster lab"), ("pools/p.yaml", "VipPool web")]),
            pairs(&[("lab", "")])
        );
        assert_eq!(
            found(&[("c.yaml", "Cluster lab"), ("staging/c.yaml", "Cluster staging")]),
            pairs(&[("lab", "")])
        );
        assert_eq!(found(&[("n.yaml", "Node Cluster")]), pairs(&[]));
    }

    #[test]
    fn clusters_with_one_name_are_refused() {
        let files = files(&[("a/c.yaml", "Cluster lab"), ("b/c.yaml", "Cluster lab")]);
        let findings = check(&find(&files), &files);
        assert_eq!(findings.len(), 1);
        assert_eq!((&*findings[0].place.file, findings[0].code), ("b/c.yaml", Code::SecondCluster));
    }

    #[test]
    fn order_of_clusters_must_end() {
        let findings = |after: [(&str, &str); 3]| {
            let text = |name: &str, after: &str| {
                format!(
                    "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {name}}}\nspec: {{rollout: {{after: [{after}]}}}}\n"
                )
            };
            let file = |(name, after): (&str, &str)| SourceFile {
                path: format!("{name}/c.yaml"),
                text: text(name, after).into_bytes(),
            };
            let files: Vec<SourceFile> = after.into_iter().map(file).collect();
            let findings = check(&find(&files), &files).into_iter();
            findings.map(|it| format!("{}: {}", it.place, it.message)).collect::<Vec<_>>()
        };
        assert_eq!(
            findings([("berlin", "staging"), ("paris", "berlin, staging"), ("staging", "")]),
            [""; 0]
        );
        assert_eq!(
            findings([("berlin", "stagin"), ("paris", "staging"), ("staging", "staging")]),
            ["berlin/c.yaml:4:26: the repository declares no cluster `stagin`"],
            "whoever reads the one cluster finds that it waits for itself"
        );
        assert_eq!(
            findings([("berlin", "paris"), ("paris", "staging"), ("staging", "berlin")]),
            ["berlin/c.yaml:4:26: these clusters wait for each other: paris, staging, berlin"]
        );
    }
}
