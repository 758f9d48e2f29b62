//! `rendezvip init --to-ansible`: adds the playbook to the repository of running nodes.
//!
//! The keys and the node configuration come from a join file. Both stay outside the repository,
//! because commands may contain passwords.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::join_file::{GitAccess, HostFiles, JoinFile};
use super::{custom_files, git_ignore, node_config};
use crate::shared::clusters;
use crate::workstation::init::creation::Creation;
use crate::workstation::init::files::{self, PLAYBOOK};
use crate::workstation::init::keys::GOSSIP_KEY;
use crate::workstation::init::remote::{Forge, Remote};
use crate::workstation::init::settings::{self, Init, unusable};
use crate::workstation::init::{readme, vendored};
use rendezvip_agent::source::directory;
use rendezvip_import::shell::quoted;
use rendezvip_manifest::agent_file::{DEFAULT_PATH, Gossip, Source, parse_agent};
use rendezvip_types::failure::Failure;
use rendezvip_types::git_url::Scheme;
use rendezvip_types::name::NodeName;

/// The role's variable for each file that a join file can have.
const FILE_VARIABLES: [(&str, &str); 8] = [
    ("id_ed25519", "node_ssh_key"),
    ("known_hosts", "node_known_hosts"),
    ("credentials", "node_git_credentials"),
    ("ca.pem", "node_git_ca"),
    ("allowed_signers", "node_allowed_signers"),
    ("keyring.asc", "node_keyring"),
    ("webhook.secret", "node_webhook_secret"),
    ("status_signing_key", "node_status_signing_key"),
];

/// The role's variable for each field of the node configuration.
const FIELD_VARIABLES: [(&str, &str); 9] = [
    ("source", "node_source"),
    ("http", "node_http"),
    ("control", "node_control"),
    ("stateDir", "node_state_dir"),
    ("status", "node_status"),
    ("allow", "node_allow"),
    ("checks", "node_checks"),
    ("hooks", "node_hooks"),
    ("announce", "node_announce"),
];

/// The node configuration among the keys from which all hosts take their common settings.
const COMMON_CONFIG: &str = "node.yaml";
const HOST_VARIABLES: &str = "ansible/host_vars";

/// A host whose settings the playbook has to keep.
struct Host<'a> {
    name: &'a NodeName,
    config: &'a str,
    /// The settings by the role's variable.
    settings: BTreeMap<&'static str, Setting>,
}

#[derive(PartialEq)]
enum Setting {
    /// A field of the node configuration. Its value may be secret.
    Field { field: &'static str, value: String },
    /// A repository with the default settings and without a password.
    PlainSource { url: String },
}

/// Writes the files, and returns the text for the user.
pub(crate) fn run(args: &Init, path: &Path) -> Result<String, Failure> {
    let join = JoinFile::read(path)?;
    git_ignore::hide_copy(path)?;
    let hosts = join.hosts.iter().map(|(name, files)| Host::of(name, files));
    let hosts = hosts.collect::<Result<Vec<_>, _>>()?;
    let (Some(git), Some(first)) = (&join.git, hosts.first()) else {
        return Err(without_git());
    };
    let dir = args.dir();
    let cluster = &git.outline.cluster;
    let is_declared = clusters::divide(&directory::read(&dir), None).is_ok_and(|all| {
        let mut declared = all.each.iter().filter_map(|one| one.listing.load().desired);
        declared.any(|desired| desired.cluster.name == *cluster)
    });
    if !is_declared || !dir.join(".git").exists() {
        let message = format!("{} is no clone that declares the cluster {cluster}", dir.display());
        return Err(unusable(&message, "run the command at the top of `git clone -b main URL`"));
    }
    if git.has_package && args.package.is_none() {
        return Err(unusable("the nodes have the package", "name its file with --package"));
    }
    let keys = args.keys_of(cluster)?;
    let software = settings::software(args)?;
    let differing = differing_variables(&hosts);
    let variables = files::common_variables(&software, &keys)
        + &file_variables(git)
        + &first.variables("rendezvip_adopted", COMMON_CONFIG, |variable| {
            !differing.contains(variable)
        })
        + "node_adopt: true # the first run on a host must keep all its settings\n";

    let mut new = files::playbook(variables, true);
    let mut configs = vec![(COMMON_CONFIG.to_owned(), first.config)];
    for host in &hosts {
        let config = format!("node.{}.yaml", host.name);
        let own = host
            .variables("rendezvip_adopted_host", &config, |variable| differing.contains(variable));
        if !own.is_empty() {
            let path = format!("{HOST_VARIABLES}/{}.yml", host.name);
            new.push(files::file(path, format!("---\n{own}")));
            configs.push((config, host.config));
        }
    }
    // `init --update` may have added these.
    if !dir.join(vendored::DIRECTORY).exists() {
        new.extend(vendored::files(None));
    }
    let readme = readme::of(Forge::None, None, true);
    if dir.join(&readme.path).symlink_metadata().is_err() {
        new.push(readme);
    }
    let mut creation = Creation::default();
    for file in &new {
        creation.file(&dir.join(&file.path), &file.text, file.mode)?;
    }
    creation.directory(&keys, 0o700)?;
    creation.file(&keys.join(GOSSIP_KEY), &format!("{}\n", join.key), 0o600)?;
    for (name, config) in configs {
        creation.file(&keys.join(name), config, 0o600)?;
    }
    for (name, text) in &git.files {
        creation.file(&keys.join(name), text, 0o600)?;
    }
    // Some people keep their home directory in git.
    creation.file(&keys.join(".gitignore"), "*\n", 0o600)?;
    creation.keep();

    let mut text = format!(
        "Added the playbook. The keys are in {}. Back them up, and never commit them.\n",
        keys.display()
    );
    if let Some(warning) = software.warning() {
        text += &format!("\n{warning}\n");
    }
    if join.hosts.values().any(HostFiles::has_hooks) {
        text += "\nThe hosts keep their imported hooks. A new host gets them only if you set \
                 `node_import_dir`.\n";
    }
    if !differing.is_empty() {
        let names = Vec::from_iter(differing).join(", ");
        text += &format!(
            "\nThe hosts differ in {names}. For a new host, add a file to {HOST_VARIABLES}.\n"
        );
    }
    text += &custom_files::listing(
        "\nThe hosts keep these files, but the playbook does not install them on a new host:",
        &join.left_out,
    );
    text += &format!("\nNext:\n  rm {}\n", quoted(&path.to_string_lossy()));
    if dir != Path::new(".") {
        text += &format!("  cd {}\n", quoted(&dir.to_string_lossy()));
    }
    let paths = vendored::shortened(new.iter().map(|file| file.path.as_str())).join(" ");
    Ok(format!(
        "{text}  git add -- {paths}\n  git commit -m 'Add the playbook' && git push\n  \
         ansible-playbook {PLAYBOOK}    # add -K if sudo asks for a password\n"
    ))
}

impl<'a> Host<'a> {
    fn of(name: &'a NodeName, host: &'a HostFiles) -> Result<Self, Failure> {
        let config = host.config.as_deref().ok_or_else(without_git)?;
        let agent = parse_agent(config.as_bytes(), DEFAULT_PATH).map_err(|_| without_git())?;
        let Source::Git(source) = &agent.source else { return Err(without_git()) };
        let mut settings = BTreeMap::new();
        for (field, variable) in FIELD_VARIABLES {
            if let Some(value) = node_config::value(config, field) {
                settings.insert(variable, Setting::Field { field, value });
            }
        }
        if agent.gossip.bind != Gossip::default().bind {
            let value = agent.gossip.bind.to_string();
            settings.insert("node_gossip_bind", Setting::Field { field: "gossip.bind", value });
        }
        let url = &source.remote.url;
        // Other URLs may contain a password.
        if source.remote.git_url().scheme() == Scheme::Ssh
            && Remote::parse(url).is_ok()
            && node_config::value(config, "source") == Some(node_config::git_source(url))
        {
            settings.insert("node_source", Setting::PlainSource { url: url.clone() });
        }
        Ok(Self { name, config, settings })
    }

    /// Defines the wanted variables. The variable `parsed` gets the content of `file`, which is a
    /// copy of this host's configuration among the keys.
    fn variables(&self, parsed: &str, file: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut text = String::new();
        let mut fields = String::new();
        for (variable, setting) in self.settings.iter().filter(|(name, _)| is_wanted(name)) {
            match setting {
                Setting::PlainSource { url } => text += &files::git_source(url),
                Setting::Field { field, .. } => {
                    fields += &format!("{variable}: \"{{{{ {parsed}.{field} }}}}\"\n");
                }
            }
        }
        if !fields.is_empty() {
            text += &format!(
                "{parsed}: \"{{{{ lookup('ansible.builtin.file', rendezvip_keys ~ '/{file}') | \
                 from_yaml }}}}\"\n"
            );
        }
        text + &fields
    }
}

/// The variables that do not have one value on all hosts.
fn differing_variables(hosts: &[Host<'_>]) -> BTreeSet<&'static str> {
    let mut differing = BTreeSet::new();
    for (variable, setting) in hosts.iter().flat_map(|host| &host.settings) {
        if hosts.iter().any(|other| other.settings.get(variable) != Some(setting)) {
            differing.insert(*variable);
        }
    }
    differing
}

fn file_variables(git: &GitAccess) -> String {
    let mut text = String::new();
    for (name, variable) in FILE_VARIABLES {
        if git.files.contains_key(name) {
            text += &files::lookup(variable, "rendezvip_keys", name);
        }
    }
    text
}

fn without_git() -> Failure {
    unusable(
        "the join file is from a node that follows no repository",
        "run `rendezvip init --to-git URL` on each node, and then `rendezvip init --invite`",
    )
}
