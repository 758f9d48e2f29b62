//! The settings of MetalLB's speakers.

use super::{Reader, namespace_of};
use crate::draft::Fate;
use crate::metallb::speakers::{OS, Toleration, some_nodes};
use crate::metallb::yaml::{at, get, is_true, items, mapping, text, texts};
use rendezvip_manifest::tree::{Node, Value};

impl Reader<'_> {
    /// Reads the speakers' DaemonSet. Returns false for any other.
    pub(crate) fn daemon_set(&mut self, root: &Node, called: &str) -> bool {
        let containers = items(at(root, &["spec", "template", "spec", "containers"]));
        let is_speaker = |image: &&str| image.contains("metallb") && image.contains("speaker");
        let image = containers.iter().filter_map(|one| text(get(one, "image")?)).find(is_speaker);
        if image.is_none() && called != "speaker" && !called.ends_with("metallb-speaker") {
            return false;
        }
        let minor = match image.and_then(|image| image.rsplit_once(":v0.")) {
            Some((_, version)) => version.split('.').next().and_then(|minor| minor.parse().ok()),
            None => None,
        };
        let arguments = containers.iter().flat_map(|one| texts(get(one, "args")));
        let ignores_excluded = arguments
            .into_iter()
            .any(|it| it.starts_with("--ignore-exclude-lb") && !it.ends_with("=false"));
        let speakers = &mut self.objects.speakers;
        speakers.daemon_set = Some((namespace_of(root).to_owned(), called.to_owned()));
        speakers.is_complete = true;
        speakers.ignores_excluded |= ignores_excluded;
        speakers.minor = minor;
        let fields = ["nodeSelector", "tolerations", "affinity"]
            .map(|field| format!("spec.template.spec.{field}"));
        self.placement(root, fields.each_ref().map(String::as_str));
        true
    }

    /// Reads the parts of the chart's values that decide where MetalLB announces.
    pub(crate) fn speaker(&mut self, values: &Node) {
        self.placement(values, ["speaker.nodeSelector", "speaker.tolerations", "speaker.affinity"]);
        let flag = |name| at(values, &["speaker", name]).filter(|node| text(node).is_some());
        let speakers = &mut self.objects.speakers;
        speakers.avoids_control_plane |=
            flag("tolerateMaster").is_some_and(|node| !is_true(Some(node)));
        speakers.ignores_excluded |= is_true(flag("ignoreExcludeLB"));
    }

    /// Reads the node selector, the tolerations and the affinity of the speakers from the fields
    /// with these paths.
    pub(crate) fn placement(&mut self, root: &Node, fields: [&str; 3]) {
        let [selector, tolerations, affinity] =
            fields.map(|field| at(root, &field.split('.').collect::<Vec<_>>()));
        let mut wanted = mapping(selector);
        // Every node here runs Linux.
        wanted.retain(|key, value| !(OS.contains(&key.as_str()) && value == "linux"));
        if let Some(node) = selector
            && !wanted.is_empty()
        {
            self.objects.speakers.selectors.push((
                fields[0].to_owned(),
                self.origin.of(node),
                wanted,
            ));
        }
        self.objects.speakers.tolerations.extend(items(tolerations).iter().map(Toleration::read));
        if let Some(node) = affinity
            .filter(|node| matches!(&node.value, Value::Mapping(entries) if !entries.is_empty()))
        {
            self.note(Fate::Lost, node, some_nodes(fields[2]));
        }
    }
}
