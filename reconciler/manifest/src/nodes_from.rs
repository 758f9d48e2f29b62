//! Refuses manifests that cannot work with `nodesFrom`.

use super::desired::{Desired, TieBreaker};
use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::Draft;

/// Maximum size of the desired state as JSON. The roster carries it beside the seats, and a
/// ConfigMap holds 1 MiB.
const MAX_BYTES: usize = 512 << 10;

fn refusal(place: &Location, message: impl Into<String>, help: &str) -> Diagnostic {
    Diagnostic::new(Code::BadNodesFrom, &place.file, place.span, message).help(help)
}

/// Checks the documents of a cluster that has `nodesFrom` at `place`.
pub(super) fn check(draft: &Draft, place: &Location, out: &mut Vec<Diagnostic>) {
    if let Some(node) = draft.nodes.first() {
        let message = format!("node `{}` is declared, but the Cluster has `nodesFrom`", node.name);
        out.push(refusal(&node.place, message, "remove all Node documents, or `nodesFrom`"));
    }
    if draft.clusters.first().is_some_and(|(_, it)| it.tie_breaker != TieBreaker::None) {
        let message = "`tieBreaker` needs declared nodes, but the Cluster has `nodesFrom`";
        out.push(refusal(place, message, "remove one of the two"));
    }
    for pool in draft.pools.iter().filter(|pool| !pool.fields.is_on_demand()) {
        let name = quoted(&pool.written_name);
        let message = format!("pool {name} has no `services`, but the Cluster has `nodesFrom`");
        let help = "add `services: {}`; other VIPs, such as that of the API server, need declared \
                    nodes";
        out.push(refusal(&pool.place, message, help));
    }
}

/// Refuses a desired state that does not fit into the roster.
pub(super) fn check_size(desired: &Desired, place: &Location) -> Option<Diagnostic> {
    let bytes = serde_json::to_vec(desired).ok()?.len();
    (bytes > MAX_BYTES).then(|| {
        let message = format!(
            "the pools need {} KiB in the roster, which has room for {} KiB",
            bytes.div_ceil(1024),
            MAX_BYTES >> 10
        );
        refusal(place, message, "make the address ranges smaller, or declare the nodes")
    })
}

#[cfg(test)]
mod tests {
    use super::super::desired::Node;
    use super::super::{Loaded, SourceFile, load};
    use super::*;
    use rendezvip_types::name::NodeName;

    const HEAD: &str = "---\napiVersion: rendezvip/v1\nmetadata: {name: lab}\nkind:";
    const FROM: &str = "nodesFrom: {kubernetes: {}}";
    const POOL: &str = "addresses: [10.0.0.9], services: {}, nodeSelector: {matchLabels: {a: b}}";

    fn read(cluster: &str, pool: &str, more: &str) -> Loaded {
        let text = format!(
            "{HEAD} Cluster\nspec: {{{cluster}}}\n{HEAD} VipPool\nspec: {{{pool}}}\n{more}"
        );
        load(&[SourceFile { path: "all.yaml".into(), text: text.into() }])
    }

    #[test]
    fn unfit_manifests_are_refused() {
        let node = format!("{HEAD} Node\nspec: {{address: 10.0.0.1}}");
        for (loaded, words) in [
            (read(FROM, POOL, &node), "is declared"),
            (read(&format!("{FROM}, tieBreaker: git"), POOL, ""), "`tieBreaker`"),
            (read(FROM, "addresses: [10.0.0.9]", ""), "no `services`"),
            (read(FROM, "addresses: [10.1.0.0/16], services: {}", ""), "room for 512 KiB"),
        ] {
            let found = loaded.diagnostics.iter().find(|it| it.code == Code::BadNodesFrom);
            assert!(found.unwrap().message.contains(words) && loaded.desired.is_none());
        }
        assert_eq!(read("nodesFrom: {}", POOL, "").desired, None);
    }

    #[test]
    fn digest_covers_only_selected_labels() {
        let manifests = read(FROM, POOL, "").desired.unwrap();
        let [selected, other, third] = ["a", "x", "y"].map(|key| {
            let labels = [(key.to_owned(), "b".to_owned())].into();
            let node = Node { labels, ..Node::at("10.0.0.1:7847".parse().unwrap()) };
            manifests.with_nodes([(NodeName::new("n").unwrap(), node)].into())
        });
        assert_ne!(selected.digest, other.digest);
        assert_eq!(other.digest, third.digest);
        assert_eq!(selected.manifests_digest(), manifests.digest);
        assert!(selected.digest.has_same_manifests(&manifests.digest));
    }
}
