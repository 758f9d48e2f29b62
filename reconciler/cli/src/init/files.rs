//! The text of the files in a new repository: manifests, Ansible's files and the forge's pipeline.
//!
//! In: the settings. Out: paths and texts. Not here: writing them (`init::creation`), secrets (`init::keys`).

use std::path::Path;

use serde_json::Value;

use super::keys::{DEPLOY_KEY, GOSSIP_KEY, TOKEN};
use super::remote::{Forge, Transport};
use super::settings::{Settings, Software};
use rendezvip_core::manifest::{SourceFile, load};

pub const PLAYBOOK: &str = "ansible/site.yml";
pub const KNOWN_HOSTS: &str = "ansible/known_hosts";

/// Where the playbook puts the manifests on nodes that follow no repository.
const DIRECTORY: &str = "/srv/rendezvip-manifests";

/// A file, by its path in the repository.
#[derive(Debug)]
pub struct File {
    pub path: String,
    pub text: String,
    pub mode: u32,
}

fn file(path: impl Into<String>, text: impl Into<String>) -> File {
    File { path: path.into(), text: text.into(), mode: 0o666 }
}

/// A JSON string is also a YAML string, whatever it contains.
fn string(text: &str) -> String {
    Value::from(text).to_string()
}

/// The same for a variable that Ansible must not expand as a template.
fn literal(text: &str) -> String {
    format!("{}{}", if text.contains('{') { "!unsafe " } else { "" }, string(text))
}

/// A path that also works for a colleague with another home directory.
fn portable(path: &Path) -> String {
    let home = std::env::home_dir().and_then(|home| home.canonicalize().ok()).filter(|home| home.parent().is_some());
    let below = home.and_then(|home| path.strip_prefix(home).ok());
    literal(&below.map_or_else(|| path.to_owned(), |below| Path::new("~").join(below)).to_string_lossy())
}

/// Two nodes get the git server as their tie-breaker if it is a third machine, and otherwise an `available` pool.
pub fn manifests(settings: &Settings) -> Vec<File> {
    let plain = manifests_with(settings, "", "");
    let source = |file: &File| SourceFile { path: file.path.clone(), text: file.text.clone().into_bytes() };
    let pair = load(&plain.iter().map(source).collect::<Vec<_>>()).desired.filter(|desired| desired.nodes.len() == 2);
    match pair.map(|desired| settings.remote.as_ref().is_some_and(|remote| remote.is_third_machine(&desired))) {
        None => plain,
        Some(true) => {
            manifests_with(settings, "spec:\n  tieBreaker: git # either of the two nodes can continue alone\n", "")
        }
        Some(false) => manifests_with(
            settings,
            "",
            "  partition: available # both nodes serve while they cannot reach each other\n",
        ),
    }
}

/// The manifests with further lines for the cluster and for the pool.
fn manifests_with(settings: &Settings, cluster: &str, pool: &str) -> Vec<File> {
    let head = |kind: &str, name: &str| {
        let schema =
            format!("https://raw.githubusercontent.com/rendezvip/rendezvip/main/schemas/{}.json", kind.to_lowercase());
        let name = string(name);
        format!(
            "# yaml-language-server: $schema={schema}\napiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n"
        )
    };
    let mut files = vec![file("cluster.yaml", head("Cluster", settings.cluster.as_str()) + cluster)];
    for node in &settings.nodes {
        let address = if node.address.is_ipv6() { format!("\"[{}]\"", node.address) } else { node.address.to_string() };
        let weight = if node.is_witness { "  weight: 0 # a witness: votes and owns no VIP\n" } else { "" };
        let text = format!("{}spec:\n  address: {address}\n{weight}", head("Node", node.name.as_str()));
        files.push(file(format!("nodes/{}.yaml", node.name), text));
    }
    let addresses: String = settings.vips.iter().map(|vips| format!("    - {}\n", string(vips))).collect();
    let text = format!("{}spec:\n  addresses:\n{addresses}{pool}", head("VipPool", settings.pool.as_str()));
    files.push(file(format!("pools/{}.yaml", settings.pool), text));
    files
}

pub fn ansible(settings: &Settings, known_hosts: Option<&str>) -> Vec<File> {
    let copy = if settings.remote.is_none() { include_str!("copy-manifests.yml") } else { "" };
    let install =
        "- name: Install and start the nodes\n  ansible.builtin.import_playbook: rendezvip.rendezvip.install\n";
    let inventory = "#!/bin/sh\n# The hosts are the Node documents of this repository.\n\
                     exec rendezvip export ansible \"$(dirname \"$0\")/..\"\n";
    let mut files = vec![
        file("ansible.cfg", include_str!("ansible.cfg")),
        file("ansible/.rendezvipignore", ""),
        File { mode: 0o777, ..file("ansible/inventory", inventory) },
        file("ansible/group_vars/all.yml", variables(settings)),
        file(PLAYBOOK, format!("---\n{copy}{install}")),
    ];
    files.extend(known_hosts.map(|keys| file(KNOWN_HOSTS, keys)));
    files
}

fn variables(settings: &Settings) -> String {
    let read = |variable: &str, folder: &str, name: &str| {
        format!("{variable}: \"{{{{ lookup('ansible.builtin.file', {folder} ~ '/{name}') }}}}\"\n")
    };
    let mut text = "---\n# `ansible-doc -t role rendezvip.rendezvip.node` explains all variables.\n".to_owned();
    text += &match &settings.software {
        Software::Package(path) => format!("node_package_src: {}\n", portable(path)),
        Software::Binary(path) => format!("node_binary_src: {}\n", portable(path)),
    };
    text += &format!("rendezvip_keys: {}\n", portable(&settings.keys));
    text += &read("node_gossip_key", "rendezvip_keys", GOSSIP_KEY);
    match &settings.remote {
        None => text += &format!("node_source:\n  directory: {DIRECTORY}\n"),
        Some(remote) => {
            text += &format!("node_source:\n  git:\n    url: {}\n", literal(&remote.url));
            match remote.transport {
                Transport::Ssh { .. } => {
                    text += &read("node_ssh_key", "rendezvip_keys", DEPLOY_KEY);
                    text += &read("node_known_hosts", "inventory_dir", "known_hosts");
                }
                Transport::Https => text += &read("node_git_credentials", "rendezvip_keys", TOKEN),
                Transport::Path => {}
            }
        }
    }
    text + "node_firewall: none # nftables or firewalld: open the nodes' port there\n"
}

pub fn pipeline(settings: &Settings) -> Vec<File> {
    match settings.forge {
        Forge::Github => {
            vec![file(".github/workflows/rendezvip.yaml", include_str!("../../../../pipelines/github/workflow.yaml"))]
        }
        Forge::Gitea => vec![
            file(".gitea/workflows/rendezvip.yaml", include_str!("../../../../pipelines/gitea/workflow.yaml")),
            file(".gitea/workflows/comment.py", include_str!("../../../../pipelines/comment.py")),
        ],
        Forge::Gitlab => {
            let image = concat!("$CI_REGISTRY_IMAGE/rendezvip:", env!("CARGO_PKG_VERSION"));
            let include = format!("include:\n  - local: .gitlab/rendezvip.yml\n    inputs:\n      image: {image}\n");
            let template = include_str!("../../../../pipelines/gitlab/templates/rendezvip/template.yml");
            vec![file(".gitlab-ci.yml", include), file(".gitlab/rendezvip.yml", template)]
        }
        Forge::None => Vec::new(),
    }
}
