//! Writes a draft as plain values of the Helm chart, instead of manifests.

use std::collections::BTreeMap;

use crate::draft::{Draft, PoolDraft, scalar};
use crate::kubernetes::{HelmDraft, VALUES_FILE};
use rendezvip_types::name::PoolName;

/// The file with the pools of the first `steps` releases. Helm replaces a list as a whole, so each
/// file repeats the pools of the one before.
pub fn pools_file(steps: usize) -> String {
    format!("helm/pools-{steps}.yaml")
}

/// The text of each file, by path.
pub fn files(helm: &HelmDraft, draft: &Draft) -> BTreeMap<String, String> {
    let mut values = format!(
        "# Values for the Helm chart. The nodes come from Kubernetes.\ncluster: {{name: {}}}\n",
        scalar(draft.cluster.as_str())
    );
    if let Some(kubernetes) = &draft.kubernetes {
        values += &format!("config:\n  kubernetes:\n{}", kubernetes.fields("    "));
    }
    let mut files = BTreeMap::from([(VALUES_FILE.to_owned(), values)]);
    let mut pools = "# All pools that have moved after this step.\npools:\n".to_owned();
    for (steps, release) in (1..).zip(&draft.releases) {
        for (name, pool) in draft.pools.iter().filter(|(it, _)| release.pools.contains(it)) {
            pools += &entry(helm, name, pool);
        }
        files.insert(pools_file(steps), pools.clone());
    }
    files
}

fn entry(helm: &HelmDraft, name: &PoolName, pool: &PoolDraft) -> String {
    let selector = helm.selectors.get(name).cloned().unwrap_or_default();
    // `available` is the chart's default, which the value `partition` changes for all pools.
    let manifest = PoolDraft { selector, available: false, ..pool.clone() }.file(name);
    let mut entry = format!("  - name: {}\n", scalar(name.as_str()));
    for line in manifest.lines().skip_while(|line| *line != "spec:").skip(1) {
        entry += &format!("  {line}\n");
    }
    entry
}
