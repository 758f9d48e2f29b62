//! The text of the files in a new repository: the manifests and Ansible's files.

use std::path::Path;

use serde_json::Value;

use super::keys::{DEPLOY_KEY, GOSSIP_KEY, TOKEN};
use super::quorum::Quorum;
use super::remote::Transport;
use super::service;
use super::settings::Settings;
use super::software::{Software, version_to_pin};

pub(crate) const PLAYBOOK: &str = "ansible/site.yml";
pub(super) const KNOWN_HOSTS: &str = "ansible/known_hosts";
pub(super) const VARIABLES: &str = "ansible/group_vars/all.yml";
pub(super) const COLLECTIONS: &str = ".rendezvip/collections";

/// Where the playbook puts the manifests on nodes that follow no repository.
const DIRECTORY: &str = "/srv/rendezvip-manifests";

/// A file, by its path in the repository.
#[derive(Debug)]
pub(super) struct File {
    pub path: String,
    pub text: String,
    pub mode: u32,
}

pub(super) fn file(path: impl Into<String>, text: impl Into<String>) -> File {
    File { path: path.into(), text: text.into(), mode: 0o666 }
}

/// A JSON string is also a YAML string, whatever it contains.
fn string(text: &str) -> String {
    Value::from(text).to_string()
}

/// A quoted string for a variable that Ansible must not expand as a template.
fn literal(text: &str) -> String {
    format!("{}{}", if text.contains('{') { "!unsafe " } else { "" }, string(text))
}

/// A path that also works for a colleague with another home directory.
pub(super) fn portable(path: &Path) -> String {
    if let Some(home) = std::env::home_dir()
        && let Ok(home) = home.canonicalize()
        && home != Path::new("/")
        && let Ok(below_home) = path.strip_prefix(home)
    {
        return literal(&Path::new("~").join(below_home).to_string_lossy());
    }
    literal(&path.to_string_lossy())
}

/// The cluster, its nodes, and its new pool if it needs one.
pub(super) fn manifests(settings: &Settings, quorum: Quorum) -> Vec<File> {
    // The default, so that operators find a `spec` to extend.
    let mut cluster = "spec:\n  placement: balanced\n".to_owned();
    if quorum == Quorum::Git {
        cluster += "  tieBreaker: git # either of the two nodes can continue alone\n";
    }
    let mut pool = service::fields(settings.service).to_owned();
    if let Some(target) = &settings.check {
        // Messages show a TCP check as a URL, so users may write it like that.
        let target = target.strip_prefix("tcp://").unwrap_or(target);
        let probe = if target.contains("://") { "http" } else { "tcp" };
        pool += &format!("  health:\n    - {probe}: {}\n", string(target));
    }
    if quorum == Quorum::NotNeeded {
        pool += "  partition: available # both nodes serve while they cannot reach each other\n";
    }
    let mut files = vec![manifest("cluster.yaml", "Cluster", settings.cluster.as_str(), &cluster)];
    for node in &settings.nodes {
        let address = if node.address.is_ipv6() {
            format!("\"[{}]\"", node.address)
        } else {
            node.address.to_string()
        };
        let weight =
            if node.is_witness { "  weight: 0 # a witness: votes and owns no VIP\n" } else { "" };
        let spec = format!("spec:\n  address: {address}\n{weight}");
        files.push(manifest(
            &format!("nodes/{}.yaml", node.name),
            "Node",
            node.name.as_str(),
            &spec,
        ));
    }
    if settings.vips.is_empty() {
        return files;
    }
    let addresses: String =
        settings.vips.iter().map(|vips| format!("    - {}\n", string(vips))).collect();
    let mut spec = format!("spec:\n  addresses:\n{addresses}{pool}");
    if settings.kubernetes.is_some() {
        spec += "  services: {} # for Kubernetes Services of type LoadBalancer\n";
    }
    files.push(manifest(
        &format!("pools/{}.yaml", settings.pool),
        "VipPool",
        settings.pool.as_str(),
        &spec,
    ));
    files
}

fn manifest(path: &str, kind: &str, name: &str, spec: &str) -> File {
    let schema = schema_comment(path, &format!("{}.json", kind.to_lowercase()));
    let name = string(name);
    file(
        path,
        format!(
            "{schema}\napiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n{spec}"
        ),
    )
}

/// The comment that leads an editor from the manifest at `path` to a schema in the repository.
pub(super) fn schema_comment(path: &str, schema: &str) -> String {
    let top = "../".repeat(path.matches('/').count());
    format!("# yaml-language-server: $schema={top}.rendezvip/schemas/{schema}")
}

pub(super) fn ansible(settings: &Settings, known_hosts: Option<&str>) -> Vec<File> {
    let mut files = playbook(variables(settings), settings.remote.is_some());
    files.extend(known_hosts.map(|keys| file(KNOWN_HOSTS, keys)));
    files
}

/// The playbook with its inventory. Without `has_git`, it also copies the manifests.
pub(super) fn playbook(variables: String, has_git: bool) -> Vec<File> {
    let copy = if has_git { "" } else { include_str!("copy-manifests.yml") };
    let install = "- name: Install and start the nodes\n  ansible.builtin.import_playbook: rendezvip.rendezvip.install\n";
    let inventory = "#!/bin/sh\n# The hosts are the Node documents of this repository.\n\
                     exec rendezvip export ansible \"$(dirname \"$0\")/..\"\n";
    vec![
        file("ansible.cfg", include_str!("ansible.cfg")),
        file("ansible/.rendezvipignore", ""),
        File { mode: 0o777, ..file("ansible/inventory", inventory) },
        file(VARIABLES, variables),
        file(PLAYBOOK, format!("---\n{copy}{install}")),
    ]
}

/// Sets a variable to the content of a file. `directory` is the variable with its place.
pub(super) fn lookup(variable: &str, directory: &str, name: &str) -> String {
    format!("{variable}: \"{{{{ lookup('ansible.builtin.file', {directory} ~ '/{name}') }}}}\"\n")
}

pub(super) fn git_source(url: &str) -> String {
    format!("node_source:\n  git:\n    url: {}\n", literal(url))
}

/// The start of the file with the variables: the software and the gossip key.
pub(super) fn common_variables(software: &Software, keys: &Path) -> String {
    let mut text =
        "---\n# `ansible-doc -t role rendezvip.rendezvip.node` explains all variables.\n"
            .to_owned();
    text += &match software {
        Software::Package(path) => format!("node_package_src: {}\n", portable(path)),
        Software::Binary(path) => format!("node_binary_src: {}\n", portable(path)),
    };
    text += &format!("node_version: {}\n", string(&version_to_pin(software.package())));
    text += &format!("rendezvip_keys: {}\n", portable(keys));
    text + &lookup("node_gossip_key", "rendezvip_keys", GOSSIP_KEY)
}

fn variables(settings: &Settings) -> String {
    let mut text = common_variables(&settings.software, &settings.keys);
    match &settings.remote {
        None => text += &format!("node_source:\n  directory: {DIRECTORY}\n"),
        Some(remote) => {
            text += &git_source(&remote.url);
            match remote.transport {
                Transport::Ssh { .. } => {
                    text += &lookup("node_ssh_key", "rendezvip_keys", DEPLOY_KEY);
                    text += &lookup("node_known_hosts", "inventory_dir", "known_hosts");
                }
                Transport::Https => {
                    text += &lookup("node_git_credentials", "rendezvip_keys", TOKEN)
                }
                Transport::Path => {}
            }
        }
    }
    if let Some(discovery) = &settings.kubernetes {
        let fields: Vec<&str> = discovery.fields.iter().map(|(field, _)| *field).collect();
        let fields =
            if fields.is_empty() { "ignoreExcludeLabel: false" } else { &fields.join(", ") };
        text += &format!("node_kubernetes: {{{fields}}}\n");
        text += &lookup("node_kubeconfig", "rendezvip_keys", "kubeconfig");
    }
    text + "node_firewall: none # nftables or firewalld: open the nodes' port there\n"
}
