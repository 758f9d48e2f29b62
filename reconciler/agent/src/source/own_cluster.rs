//! Chooses this node's cluster if the source declares several: the one that declares a Node of its
//! name.
//!
//! In: all manifests of the source. Out: those of the cluster, or the reason why it is unclear. Not
//! here: which folder is a cluster (`manifest::sites`).

use std::sync::Arc;

use super::directory::Listing;
use super::git::judge;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::{Diagnostic, printable};
use rendezvip_manifest::sites::{self, Site};
use rendezvip_manifest::{Loaded, declared};
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::text;

/// Maximum number of clusters that a message names.
const NAMED: usize = 20;

/// The node's name, and the cluster that it belongs to so far.
#[derive(Debug, Clone)]
pub struct OwnCluster {
    me: NodeName,
    /// A node that is no longer declared stays with its cluster, to hand its VIPs over.
    last: Option<String>,
    /// Whether the source declared other clusters, too.
    had_neighbours: bool,
}

impl OwnCluster {
    /// Creates the choice for the node `me`. `last` is the desired state that the node ran before.
    pub fn new(me: NodeName, last: Option<&Desired>) -> Self {
        Self {
            me,
            last: last.map(|desired| desired.cluster.name.to_string()),
            had_neighbours: false,
        }
    }

    /// The declared state of this node's cluster.
    pub(crate) fn load(&mut self, listing: Listing) -> Result<Arc<Desired>, Problem> {
        let sites = sites::find(&listing.files);
        let listing = match &sites[..] {
            [_, _, ..] => self.choose(listing, &sites)?,
            // All files belong to the only cluster, so this one may have swallowed what a deleted
            // one left.
            [only] if self.had_neighbours && self.last.as_ref() != Some(&only.name) => {
                return Err(self.undeclared(&sites));
            }
            _ => listing,
        };
        let desired = judge(listing.load())?;
        self.last = Some(desired.cluster.name.to_string());
        self.had_neighbours = sites.len() > 1;
        Ok(desired)
    }

    fn choose(&self, listing: Listing, sites: &[Site]) -> Result<Listing, Problem> {
        let me = self.me.as_str();
        let declares_me =
            |text: &[u8]| text::lossy(text).contains(me) && declared::read(text).nodes.contains(me);
        let files: Vec<&str> = listing
            .files
            .iter()
            .filter(|file| declares_me(&file.text))
            .map(|file| file.path.as_str())
            .collect();
        let candidates: Vec<&Site> =
            sites.iter().filter(|site| files.iter().any(|file| site.has(file))).collect();
        let own = match &candidates[..] {
            [own] => *own,
            [] => {
                let last = sites.iter().find(|site| Some(&site.name) == self.last.as_ref());
                last.ok_or_else(|| self.unclear(&listing, sites))?
            }
            several => {
                let message =
                    format!("the clusters {} declare a Node {me}", names(several.iter().copied()));
                let help = "give one of these nodes another name, or set `source.git.path` to the directory of its cluster";
                return Err(Problem::new(Code::ClusterUnclear, format!("{message}: {help}")));
            }
        };
        if sites.iter().filter(|site| site.name == own.name).count() > 1 {
            return Err(self.unclear(&listing, sites));
        }
        Ok(Listing {
            files: listing.files.into_iter().filter(|file| own.has(&file.path)).collect(),
            links: listing.links.into_iter().filter(|link| own.has(&link.path)).collect(),
            diagnostics: listing
                .diagnostics
                .into_iter()
                .filter(|it| own.has(&it.place.file))
                .collect(),
        })
    }

    /// The errors in files of no cluster, as one of them may be the Cluster of this node.
    fn unclear(&self, listing: &Listing, sites: &[Site]) -> Problem {
        let findings = sites::check(sites, &listing.files).into_iter();
        let diagnostics: Vec<Diagnostic> = findings.filter(Diagnostic::is_error).collect();
        if diagnostics.is_empty() {
            return self.undeclared(sites);
        }
        judge(Loaded { diagnostics, ..Loaded::default() })
            .err()
            .unwrap_or_else(|| self.undeclared(sites))
    }

    fn undeclared(&self, sites: &[Site]) -> Problem {
        let names = names(sites.iter());
        let message = format!("no cluster of this repository declares a Node {}: {names}", self.me);
        Problem::new(Code::ClusterUnclear, message)
    }
}

/// The names of clusters: `berlin, paris`.
fn names<'a>(sites: impl Iterator<Item = &'a Site>) -> String {
    some(sites.map(|site| printable(&site.name)), NAMED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_manifest::SourceFile;

    fn cluster(name: &str, node: &str) -> String {
        format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {name}}}\n---\n\
             apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {node}}}\nspec: {{address: 10.0.0.1}}\n"
        )
    }

    fn load(own: &mut OwnCluster, files: &[(&str, &str)]) -> Result<String, String> {
        let file = |(path, text): &(&str, &str)| SourceFile {
            path: (*path).to_owned(),
            text: text.as_bytes().into(),
        };
        let listing = Listing { files: files.iter().map(file).collect(), ..Listing::default() };
        own.load(listing)
            .map(|desired| desired.cluster.name.to_string())
            .map_err(|problem| problem.to_string())
    }

    #[test]
    fn node_finds_the_cluster_that_declares_it() {
        let new = || OwnCluster::new(NodeName::new("edge-a").unwrap(), None);
        let (berlin, paris) = (cluster("berlin", "edge-a"), cluster("paris", "edge-b"));
        let both = [("berlin/all.yaml", &*berlin), ("paris/all.yaml", &*paris)];
        let mut own = new();
        assert_eq!(load(&mut own, &both), Ok("berlin".to_owned()));
        // It moves with its cluster, and stays with it when it is no longer declared.
        assert_eq!(
            load(&mut own, &[("sites/b/all.yaml", &berlin), both[1]]),
            Ok("berlin".to_owned())
        );
        let without = cluster("berlin", "edge-c");
        assert_eq!(
            load(&mut own, &[("berlin/all.yaml", &without), both[1]]),
            Ok("berlin".to_owned())
        );
        // The remaining cluster is another one.
        let gone = "RV0416: no cluster of this repository declares a Node edge-a: paris";
        assert_eq!(load(&mut own, &both[1..]), Err(gone.to_owned()));

        let nobody = load(&mut new(), &[("berlin/all.yaml", &without), both[1]]).unwrap_err();
        assert_eq!(
            nobody,
            "RV0416: no cluster of this repository declares a Node edge-a: berlin, paris"
        );
        let rome = cluster("rome", "edge-a");
        let twice = load(&mut new(), &[both[0], both[1], ("rome/all.yaml", &rome)]).unwrap_err();
        assert!(
            twice.starts_with("RV0416: the clusters berlin, rome declare a Node edge-a: "),
            "{twice}"
        );
        // A single cluster has all files, as ever.
        assert_eq!(load(&mut new(), &both[1..]), Ok("paris".to_owned()));
    }

    #[test]
    fn broken_cluster_file_is_named() {
        let mut own = OwnCluster::new(NodeName::new("edge-a").unwrap(), None);
        let broken = format!("a: [\n{}", cluster("berlin", "edge-a"));
        let (paris, rome) = (cluster("paris", "edge-b"), cluster("rome", "edge-c"));
        let files =
            [("berlin/all.yaml", &*broken), ("paris/all.yaml", &*paris), ("rome/all.yaml", &*rome)];
        let problem = load(&mut own, &files).unwrap_err();
        assert!(problem.starts_with("RV0410: berlin/all.yaml:"), "{problem}");
    }
}
