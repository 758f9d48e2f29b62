//! The commands that start a new cluster with the Helm chart.

use super::files::PLAYBOOK;
use super::keys::TOKEN;
use super::remote::Transport;
use super::settings::Settings;
use rendezvip_import::shell::quoted;

/// The commands, indented, to run in the new repository.
pub fn steps(settings: &Settings, ignore_exclude_label: bool) -> String {
    let mut helm =
        "helm upgrade --install rendezvip CHART -n kube-system --set image=IMAGE".to_owned();
    if ignore_exclude_label {
        helm += " --set config.kubernetes.ignoreExcludeLabel=true";
    }
    if let Some(remote) = &settings.remote {
        let names: Vec<&str> = settings.nodes.iter().map(|node| node.name.as_str()).collect();
        // Helm splits values at commas.
        let url = format!("config.source.git.url={}", remote.url.replace(',', "\\,"));
        helm += &format!(" --set {} --set 'nodes={{{}}}'", quoted(&url), names.join(","));
        if remote.transport == Transport::Https {
            helm += &format!(" --set config.source.git.credentialsFile=/etc/rendezvip/{TOKEN}");
        }
    } else {
        helm = format!("rendezvip init --bundle | {helm} --set-file manifests=-");
    }
    let keys = settings.keys.to_string_lossy();
    format!(
        "  kubectl -n kube-system create secret generic rendezvip --from-file {}\n  {helm} --wait\n\n\
         CHART is the chart of a release, or packaging/helm/rendezvip. IMAGE is the image in your \
         registry.\nTo install on the hosts instead, save a ServiceAccount's kubeconfig as \
         {keys}/kubeconfig,\nand run `ansible-playbook {PLAYBOOK}`.\n",
        quoted(&keys)
    )
}
