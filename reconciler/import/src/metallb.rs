//! MetalLB's configuration, as a cluster.
//!
//! MetalLB announces an address only while a Service has it, and so does a pool with `services`
//! (`on_demand`). Any other pool is always announced. It gets the addresses of the Services in the
//! files, or its whole range if they have none.

mod allocation;
mod fields;
mod helm;
mod objects;
mod on_demand;
mod parts;
mod pool;
mod reader;
mod release;
mod remarks;
mod seats;
mod selection;
pub(crate) mod selector;
mod speakers;
mod yaml;

use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use fields::SETTINGS;
use objects::{Objects, Source};
use yaml::Origin;

use crate::draft::{Draft, Fate, NodeDraft, named};
use rendezvip_manifest::addresses::Range;
use rendezvip_manifest::desired::PlacementMode;
use rendezvip_manifest::diagnostic::{Code, Diagnostic};
use rendezvip_manifest::tree;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{ClusterName, NodeName};

/// The namespace in which MetalLB is installed by default.
const NAMESPACE: &str = "metallb-system";

/// The result that the user has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Manifests with the addresses that are in use today.
    FixedPools,
    /// Manifests whose pools have `services`.
    Services,
    /// The same pools as values of the Helm chart, without a list of nodes.
    Helm,
}

/// Reads the files, each a path and its text. `nodes` are the names and addresses that the user
/// gave.
pub fn import(
    files: &[(String, Vec<u8>)],
    nodes: &[(NodeName, IpAddr)],
    cluster: ClusterName,
    target: Target,
) -> Result<Draft, Failure> {
    let is_on_demand = target != Target::FixedPools;
    let mut draft = Draft::new(cluster);
    // MetalLB orders nodes in the same way, so every VIP keeps its owner.
    draft.placement = PlacementMode::Rendezvous;
    draft.has_speakers = true;
    let mut objects = Objects { is_on_demand, ..Objects::default() };
    for (path, bytes) in files {
        read_file(path, bytes, &mut objects, &mut draft)?;
    }
    for (name, address) in nodes {
        let node = objects.nodes.entry(name.clone()).or_insert_with(|| NodeDraft::at(*address));
        node.address = *address;
    }
    if objects.nodes.is_empty() {
        if target == Target::Helm {
            let message = "no file has the Nodes, whose labels show where MetalLB announces";
            let help = "add the output of `kubectl get nodes -o yaml` as another file";
            return Err(Failure::new("RV0650", message, help));
        }
        make_up_nodes(&mut objects, &mut draft);
    }
    drop_old_config(&mut objects, &mut draft);
    speakers::find(&mut objects, &mut draft);
    reader::services::match_live(&mut objects);
    draft.nodes = std::mem::take(&mut objects.nodes);
    let mut pools = std::mem::take(&mut objects.pools);
    if is_on_demand {
        // A Service with a class is MetalLB's only if its address is in one of the pools.
        objects.used.retain(|address, used| {
            used.class.is_none() || pools.iter().any(|pool| pool.contains(*address))
        });
        for pool in &mut pools {
            on_demand::shorten_ranges(pool, &objects, &mut draft);
        }
    }
    let imported = pool::all(&pools, &objects, &mut draft);
    if is_on_demand {
        on_demand::complete(&pools, &imported, &objects, &mut draft);
    }
    note_missing(&pools, &objects, &mut draft);
    release::all(&imported, &objects, &mut draft);
    if target == Target::Helm {
        helm::complete(&imported, &objects, &mut draft);
        seats::check(&imported, &objects, &mut draft);
    } else if let Some(first) = pools.first() {
        draft.weigh_majority("MetalLB", first.place.at());
    }
    draft.decisions.extend(release::decisions(is_on_demand));
    if draft.kubernetes.as_ref().is_none_or(|kubernetes| kubernetes.keeps_controller) {
        draft.end = Some(release::end());
    }
    // The pools select nodes only by the labels that the import has added.
    for node in draft.nodes.values_mut() {
        node.labels.retain(|key, _| key.starts_with("metallb/"));
    }
    Ok(draft)
}

fn read_file(
    path: &str,
    bytes: &[u8],
    objects: &mut Objects,
    draft: &mut Draft,
) -> Result<(), Failure> {
    let file: Arc<str> = path.into();
    let unreadable = |problem: Diagnostic| {
        let help = match problem.help.as_deref() {
            _ if problem.code == Code::NotText => "save it as UTF-8",
            help => help.unwrap_or("name files of YAML, as `kubectl get -o yaml` writes them"),
        };
        Failure::new("RV0650", problem.to_string(), help)
    };
    // Kubernetes lists the images of each node, which makes some 20 kB.
    let text = tree::text_of_any_size(&file, bytes).map_err(unreadable)?;
    // A failed `kubectl get` leaves such a file.
    if text.trim().is_empty() {
        return Err(Failure::new(
            "RV0650",
            format!("{path} is empty"),
            "export it again, or leave it out",
        ));
    }
    let tree = tree::read(&file, &text);
    if let Some(broken) = tree.broken {
        if text.contains("{{") {
            return Err(remarks::template(path, &broken.message));
        }
        return Err(unreadable(broken));
    }
    let origin = Origin { file: file.clone(), offset: 0 };
    for document in &tree.documents {
        remarks::refuse(path, &text, document)?;
        remarks::note(document, &origin, draft);
        reader::read(&document.root, &origin, objects, draft);
    }
    objects.end_of_file(&file, draft);
    Ok(())
}

/// Leaves out the configuration of before 0.13 if the files have newer objects. An upgrade keeps
/// it, and MetalLB ignores it.
fn drop_old_config(objects: &mut Objects, draft: &mut Draft) {
    let is_old = |pool: &objects::Pool| pool.source == Source::Config;
    if objects.pools.iter().all(is_old) {
        return;
    }
    for pool in objects.pools.extract_if(.., |pool| is_old(pool)) {
        let message = format!(
            "pool {}: left out, as MetalLB ignores its old configuration since 0.13, and these \
             files have newer pools",
            pool.name
        );
        draft.note(Fate::Lost, pool.place.at(), message);
    }
}

/// Adds three nodes as examples, because MetalLB's own objects name none.
fn make_up_nodes(objects: &mut Objects, draft: &mut Draft) {
    draft.examples = true;
    let ranges: Vec<Range> = objects
        .pools
        .iter()
        .flat_map(|pool| &pool.entries)
        .filter_map(|(entry, _)| pool::range(entry).ok())
        .collect();
    for number in 1..=3 {
        let taken = |address| {
            ranges.iter().any(|range| (range.first..=range.last).contains(&address))
                || objects.nodes.values().any(|node| node.address == address)
        };
        let node = NodeDraft::somewhere(taken);
        objects.nodes.insert(named(&format!("node-{number}"), "node"), node);
    }
    let Some(first) = objects.pools.first() else { return };
    let message = "no file has the nodes, so those in nodes/ are examples; replace them, or add \
                   the output of `kubectl get nodes -o yaml`, or give `--nodes NAME=ADDRESS,…`";
    draft.note(Fate::Lost, first.place.at(), message);
}

/// Notes names and addresses that lead to nothing in these files.
fn note_missing(pools: &[objects::Pool], objects: &Objects, draft: &mut Draft) {
    for advertisement in &objects.advertisements {
        if pools.is_empty() {
            let message = format!(
                "L2Advertisement {}: no file has an IPAddressPool; add it",
                advertisement.name
            );
            draft.note(Fate::Lost, advertisement.place.at(), message);
            continue;
        }
        for name in
            advertisement.pools.iter().filter(|name| !pools.iter().any(|pool| pool.name == **name))
        {
            let message = format!(
                "L2Advertisement {}: no file has its pool {name}; add it",
                advertisement.name
            );
            draft.note(Fate::Lost, advertisement.place.at(), message);
        }
    }
    if objects.used.is_empty() {
        return;
    }
    // Without the cluster's own list, whole pools are imported, and one of their addresses is the
    // Service's.
    if objects.has_all_services && !objects.is_on_demand {
        for service in &objects.unaddressed {
            let message = format!(
                "Service {}: the cluster does not have it yet; once MetalLB gives it an address, \
                 add that to a pool",
                service.name
            );
            draft.note(Fate::Differs, service.place.at(), message);
        }
    }
    let ranges: Vec<Range> = pools
        .iter()
        .flat_map(|pool| &pool.entries)
        .filter_map(|(entry, _)| objects::ends(entry))
        .collect();
    for (address, used) in &objects.used {
        if !ranges.iter().any(|range| (range.first..=range.last).contains(address)) {
            let message = format!(
                "{address}: a Service uses it, but it is in no pool of these files; add the pool \
                 if it is MetalLB's"
            );
            draft.note(Fate::Lost, used.place.at(), message);
        }
    }
}
