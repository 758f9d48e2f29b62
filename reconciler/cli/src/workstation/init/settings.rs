//! The settings of `rendezvip init`, from its flags or from prompts on the terminal.

use std::io::{self, IsTerminal as _, Write as _};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Component, Path, PathBuf};

use clap::{ArgGroup, Args, ValueEnum as _};

use super::discovery::Discovery;
use super::existing::Existing;
use super::prefix;
use super::remote::{Forge, Remote, Transport};
use super::software::Software;
use rendezvip_manifest::addresses;
use rendezvip_manifest::desired::PoolKind;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};

// The headings of `init --help`.
const CLUSTER: &str = "Describe the cluster";
const SERVICE: &str = "Describe the service behind the VIPs";
const HOSTS: &str = "Start, add or replace hosts without Ansible, as root";
const REPOSITORY: &str = "Create a repository with a playbook";
const KUBERNETES: &str = "Serve Kubernetes Services";
const EXISTING: &str = "Upgrade a cluster, or move it to git and Ansible";

/// Create a cluster: as a repository with an Ansible inventory, or on this host
///
/// With --here, starts the first node on this host, without git or Ansible, and writes the file
/// that the other hosts need for --join. Later, --to-git moves each node to a repository.
///
/// On a terminal, asks for the nodes, the VIPs, the git URL, the forge and the kind of service
/// unless --nodes and --vips are given. If DIR already has pools, it keeps them and needs no
/// --vips. Overwrites nothing, and ends with the commands that start the cluster.
///
/// The repository gets its own copy of the Ansible collection, the schemas, and the pipeline with
/// this binary. After an upgrade, --update refreshes them.
#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("existing")
        .args(["update", "check_upgrade", "bundle", "to_ansible"])
        .conflicts_with_all(["nodes", "witness", "vips", "url", "known_hosts", "cluster", "pool"])
        .conflicts_with_all(["service", "check", "from_kubernetes"])
))]
#[command(group(
    ArgGroup::new("on_host")
        .args(["here", "join", "invite", "to_git"])
        .conflicts_with_all(["dir", "repo", "bundle", "url", "forge", "package", "keys"])
        .conflicts_with_all(["runner_binary", "from_kubernetes", "kubeconfig", "node_selector"])
))]
#[command(group(
    ArgGroup::new("declared")
        .args(["from", "join", "invite", "to_git"])
        .multiple(true)
        .conflicts_with_all(["nodes", "witness", "vips", "cluster", "pool", "check", "update"])
        .conflicts_with_all(["active_active", "active_standby", "single_instance"])
))]
#[command(group(ArgGroup::new("writes_join_file").args(["here", "invite"])))]
pub(crate) struct Init {
    /// The directory for the repository [default: vips, or . for an existing one]
    dir: Option<PathBuf>,
    /// The same as DIR
    #[arg(long, value_name = "DIR", conflicts_with = "dir", value_parser = directory)]
    repo: Option<PathBuf>,

    /// The nodes, as host names or NAME=ADDRESS
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = host)]
    #[arg(help_heading = CLUSTER)]
    nodes: Vec<Host>,
    /// An additional node that votes and owns no VIP
    #[arg(long, value_name = "NODE", value_parser = host, help_heading = CLUSTER)]
    witness: Option<Host>,
    /// The VIPs: addresses, ranges or CIDRs
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',', value_parser = vips_or_prefix)]
    #[arg(help_heading = CLUSTER)]
    vips: Vec<String>,
    /// The name of the cluster [default: the name of DIR]
    #[arg(long, value_name = "NAME", help_heading = CLUSTER)]
    cluster: Option<ClusterName>,
    /// The name of the pool
    #[arg(long, value_name = "NAME", default_value = "web", help_heading = CLUSTER)]
    pool: PoolName,

    /// Several nodes may serve at once, as with a proxy. Connections stay open through a planned
    /// move
    #[arg(long, group = "service", visible_alias = "may-run-twice")]
    #[arg(help_heading = SERVICE)]
    active_active: bool,
    /// The service runs on every node, but all clients must use the same one, as with a message
    /// broker. A move ends the connections. This is the default
    #[arg(long, group = "service", help_heading = SERVICE)]
    active_standby: bool,
    /// The service must not run twice, such as a database primary. Two nodes then need --witness,
    /// or --url of a third machine
    #[arg(long, group = "service", help_heading = SERVICE)]
    single_instance: bool,
    /// Keep the VIPs on nodes whose service answers here: localhost:PORT, or a URL such as
    /// `http://localhost/health`
    #[arg(long, value_name = "TARGET", conflicts_with = "from_kubernetes")]
    #[arg(help_heading = SERVICE)]
    check: Option<String>,

    /// Install and start the first node on this host, and write rendezvip.join
    #[arg(long, conflicts_with = "known_hosts", help_heading = HOSTS)]
    pub(super) here: bool,
    /// Install and start a further node on this host, from the file of --here or --invite
    #[arg(long, value_name = "FILE", conflicts_with = "known_hosts")]
    #[arg(help_heading = HOSTS)]
    pub(super) join: Option<PathBuf>,
    /// On a running node, write a current rendezvip.join for a new or reinstalled host
    #[arg(long, value_name = "NODE", conflicts_with = "known_hosts")]
    #[arg(help_heading = HOSTS)]
    pub(super) invite: Option<Option<NodeName>>,
    /// With --here, take the cluster from the output of `rendezvip import`. With --invite, take
    /// only the hosts' checks and hooks
    #[arg(long, value_name = "DIR", requires = "writes_join_file")]
    #[arg(conflicts_with_all = ["join", "to_git"], help_heading = HOSTS)]
    pub(super) from: Option<PathBuf>,
    /// With --join, install the imported hooks that have this digest, which --here prints
    #[arg(long, value_name = "DIGEST", requires = "join", help_heading = HOSTS)]
    pub(super) accept_hooks: Option<String>,

    /// The git repository that the nodes follow. Without it, the playbook copies the manifests to
    /// the nodes
    #[arg(long, value_name = "URL", help_heading = REPOSITORY)]
    url: Option<String>,
    /// The git server's ssh host keys [default: those that ssh-keyscan finds]
    #[arg(long, value_name = "FILE", help_heading = REPOSITORY)]
    pub(super) known_hosts: Option<PathBuf>,
    /// The .deb or .rpm to install on the nodes [default: this binary]
    #[arg(long, value_name = "FILE", help_heading = REPOSITORY)]
    pub(super) package: Option<PathBuf>,
    /// The directory for the keys [default: ~/.config/rendezvip/CLUSTER]
    #[arg(long, value_name = "DIR", help_heading = REPOSITORY)]
    keys: Option<PathBuf>,
    /// Add the pipeline for this forge [default: guessed from the URL]
    #[arg(long, value_enum, help_heading = REPOSITORY)]
    pub(super) forge: Option<Forge>,
    /// The binary for the pipeline, if this one does not run on the runners [default: this binary]
    #[arg(long, value_name = "FILE", help_heading = REPOSITORY)]
    pub(super) runner_binary: Option<PathBuf>,

    /// Take the nodes and settings from a Kubernetes cluster, and give the VIPs to its Services
    #[arg(long, conflicts_with_all = ["nodes", "active_standby", "single_instance"])]
    #[arg(help_heading = KUBERNETES)]
    from_kubernetes: bool,
    /// The kubeconfig for --from-kubernetes [default: that of kubectl]
    #[arg(long, value_name = "FILE", requires = "from_kubernetes", conflicts_with = "nodes")]
    #[arg(help_heading = KUBERNETES)]
    kubeconfig: Option<PathBuf>,
    /// Take only the Kubernetes nodes with these labels, such as role=ingress
    #[arg(long, value_name = "LABELS", requires = "from_kubernetes", conflicts_with = "nodes")]
    #[arg(help_heading = KUBERNETES)]
    node_selector: Option<String>,

    /// Bring a repository to this version, and keep its settings. With --forge, add a pipeline.
    /// With --here, upgrade the binary and the service of a host without the package
    #[arg(long, conflicts_with = "keys", help_heading = EXISTING)]
    pub(super) update: bool,
    /// Only list the pools that this version reads differently from the node with this
    /// configuration. Exits with 1 if there are any
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "repo", "on_host"])]
    #[arg(help_heading = EXISTING)]
    pub(super) check_upgrade: Option<PathBuf>,
    /// Let this host's node follow a repository over ssh instead of its directory. Moves no VIP
    #[arg(long, value_name = "URL", help_heading = EXISTING)]
    pub(super) to_git: Option<String>,
    /// In a clone, add the playbook for running nodes, with the keys in the file of --invite
    #[arg(long, value_name = "FILE", conflicts_with_all = ["forge", "runner_binary", "on_host"])]
    #[arg(help_heading = EXISTING)]
    pub(super) to_ansible: Option<PathBuf>,
    /// Only print the manifests as one file, which the playbook copies to nodes without git
    #[arg(long, conflicts_with_all = ["forge", "package", "runner_binary", "keys"])]
    #[arg(help_heading = EXISTING)]
    pub(super) bundle: bool,
}

/// A node as the user names it.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub name: NodeName,
    address: Option<IpAddr>,
}

/// Everything that decides the content of the files. Paths other than `dir` are absolute.
#[derive(Debug)]
pub(super) struct Settings {
    pub dir: PathBuf,
    pub keys: PathBuf,
    pub cluster: ClusterName,
    pub nodes: Vec<Node>,
    pub pool: PoolName,
    /// The addresses of the new pool. Empty if the directory's own pools are enough.
    pub vips: Vec<String>,
    /// `None` if the user has not chosen a kind.
    pub service: Option<PoolKind>,
    /// The target of the pool's check.
    pub check: Option<String>,
    pub remote: Option<Remote>,
    pub forge: Forge,
    pub known_hosts: Option<PathBuf>,
    pub software: Software,
    /// `Some` if the VIPs are for Kubernetes Services.
    pub kubernetes: Option<Discovery>,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub name: NodeName,
    pub address: IpAddr,
    pub is_witness: bool,
}

impl Init {
    /// The directory of the repository.
    pub(super) fn dir(&self) -> PathBuf {
        let exists = self.update || self.bundle || self.to_ansible.is_some();
        let default = if exists { "." } else { "vips" };
        self.dir.clone().or_else(|| self.repo.clone()).unwrap_or_else(|| default.into())
    }

    /// The absolute path of the directory for the keys.
    pub(super) fn keys_of(&self, cluster: &ClusterName) -> Result<PathBuf, Failure> {
        let keys = match &self.keys {
            Some(keys) => real(keys)?,
            None if self.here => PathBuf::from("/etc/rendezvip"),
            None => real(&default_keys(cluster)?)?,
        };
        if keys.starts_with(real(&self.dir())?) {
            let message = format!("the keys in {} would be inside the repository", keys.display());
            return Err(unusable(&message, "name a directory outside of it with --keys"));
        }
        Ok(keys)
    }

    fn service(&self) -> Option<PoolKind> {
        if self.active_active {
            Some(PoolKind::ActiveActive)
        } else if self.active_standby {
            Some(PoolKind::ActiveStandby)
        } else if self.single_instance {
            Some(PoolKind::SingleInstance)
        } else {
            None
        }
    }

    fn lacks_nodes(&self) -> bool {
        self.nodes.is_empty() && !self.from_kubernetes
    }

    /// Whether neither the flags nor the directory have any VIPs.
    fn lacks_vips(&self) -> bool {
        self.vips.is_empty() && (self.here || !Existing::read(&self.dir()).has_manifests())
    }

    /// The hosts that the flags name, directly or through Kubernetes.
    fn hosts(&self) -> Result<(Vec<Host>, Option<Discovery>), Failure> {
        if !self.from_kubernetes {
            return Ok((self.nodes.clone(), None));
        }
        let discovery = Discovery::of(self.kubeconfig.as_deref(), self.node_selector.as_deref())?;
        let mut hosts = Vec::new();
        for (name, address) in &discovery.nodes {
            hosts.push(Host { name: name.clone(), address: Some(*address) });
        }
        Ok((hosts, Some(discovery)))
    }

    /// A mistake in the flags that the parser cannot see.
    pub(super) fn usage_error(&self) -> Option<String> {
        if !self.from_kubernetes
            && let Some(error) = self.vips.iter().find_map(|it| vips(it).err())
        {
            return Some(format!("invalid value for --vips: {error}"));
        }
        Some(format!("{} is required, because stdin is not a terminal", self.missing_flag()?))
    }

    /// A required flag that is missing and cannot be asked for.
    fn missing_flag(&self) -> Option<&'static str> {
        if self.here && self.from.is_some() {
            return None;
        }
        let flags = [("--nodes", self.lacks_nodes()), ("--vips", self.lacks_vips())];
        flags
            .into_iter()
            .find(|(_, is_missing)| *is_missing && !io::stdin().is_terminal())
            .map(|(flag, _)| flag)
    }
}

impl Settings {
    pub(super) fn of(args: &Init) -> Result<Self, Failure> {
        let lacks_vips = args.lacks_vips();
        let is_asking = args.lacks_nodes() || lacks_vips;
        let (hosts, mut kubernetes) = args.hosts()?;
        let mut nodes = match &hosts[..] {
            [] => ask("Nodes, as host names or NAME=ADDRESS", |line| {
                list(line, |word| host(word)?.resolve())
            })?,
            given => {
                given.iter().map(Host::resolve).collect::<Result<_, _>>().map_err(unusable_node)?
            }
        };
        if let Some(witness) = &args.witness {
            nodes.push(Node { is_witness: true, ..witness.resolve().map_err(unusable_node)? });
        }
        let parse = if kubernetes.is_some() { vips_or_prefix } else { vips };
        let mut vips = if lacks_vips {
            ask("VIPs, as addresses or ranges", |line| list(line, parse))?
        } else {
            args.vips.clone()
        };
        if let Some(discovery) = &mut kubernetes {
            shorten_prefixes(&mut vips, discovery);
        }
        let remote = match &args.url {
            Some(url) => Some(
                Remote::parse(url)
                    .map_err(|help| unusable("the nodes cannot follow this URL", help))?,
            ),
            None if is_asking && !args.here => {
                ask("URL of an empty git repository, or nothing to start without git", |line| {
                    Ok(Some(line).filter(|url| !url.is_empty()).map(Remote::parse).transpose()?)
                })?
            }
            None => None,
        };
        let forge = match (args.forge, &remote) {
            (Some(forge), _) => forge,
            (None, Some(remote))
                if is_asking
                    && remote.forge == Forge::None
                    && remote.transport != Transport::Path =>
            {
                ask("Forge, for the pipeline: github, gitlab, gitea, forgejo or none", |line| {
                    Forge::from_str(line, true).map_err(|_| "name one of these".to_owned())
                })?
            }
            (None, Some(remote)) => remote.forge,
            (None, None) => Forge::None,
        };
        let mut service = args.service();
        if service.is_none() && is_asking && kubernetes.is_none() && !vips.is_empty() {
            service = ask_for_service();
        }
        let real_dir = real(&args.dir())?;
        let named =
            real_dir.file_name().and_then(|name| name.to_str()?.to_lowercase().parse().ok());
        let nameless =
            || unusable("the directory's name is not a valid cluster name", "add --cluster NAME");
        let cluster: ClusterName = args.cluster.clone().or(named).ok_or_else(nameless)?;
        let keys = args.keys_of(&cluster)?;
        let dir = args.dir();
        let pool = args.pool.clone();
        let known_hosts = args.known_hosts.clone();
        Ok(Self {
            dir,
            keys,
            cluster,
            nodes,
            pool,
            vips,
            service,
            check: args.check.clone(),
            remote,
            forge,
            known_hosts,
            software: software(args)?,
            kubernetes,
        })
    }
}

impl Host {
    pub(crate) fn resolve(&self) -> Result<Node, String> {
        let name = self.name.clone();
        let found = || {
            let all = (name.as_str(), 0).to_socket_addrs().ok()?.map(|socket| socket.ip());
            // Debian's /etc/hosts maps the host's own name to 127.0.1.1.
            all.filter(|address| !address.is_loopback()).min_by_key(IpAddr::is_ipv6)
        };
        let unknown = || format!("cannot find an address of `{name}` that other nodes can reach");
        Ok(Node {
            address: self.address.or_else(found).ok_or_else(unknown)?,
            name,
            is_witness: false,
        })
    }
}

/// Parses a host name, or NAME=ADDRESS.
pub(crate) fn host(text: &str) -> Result<Host, String> {
    let text = text.trim();
    let (name, address) =
        text.split_once('=').map_or((text, None), |(name, address)| (name, Some(address)));
    if address.is_none() && name.parse::<IpAddr>().is_ok() {
        return Err(format!("a node needs a name, as in edge-a={name}"));
    }
    let name = name.to_lowercase().parse().map_err(|error| format!("{error}"))?;
    let parse = |text: &str| {
        text.trim_matches(['[', ']']).parse().map_err(|_| format!("`{text}` is not an IP address"))
    };
    Ok(Host { name, address: address.map(parse).transpose()? })
}

/// Parses `--repo`, which is easily taken for the repository's URL.
fn directory(text: &str) -> Result<PathBuf, String> {
    if text.contains("://") || text.starts_with("git@") {
        return Err("name a directory; the URL of the repository belongs to --url".to_owned());
    }
    Ok(text.into())
}

fn vips(text: &str) -> Result<String, String> {
    let text = text.trim();
    addresses::parse(text)
        .map(|_| text.to_owned())
        .map_err(|fault| format!("{}; {}", fault.message, fault.help))
}

/// Services need only a part of a large prefix.
fn vips_or_prefix(text: &str) -> Result<String, String> {
    let text = text.trim();
    if prefix::large(text).is_some() { Ok(text.to_owned()) } else { vips(text) }
}

fn shorten_prefixes(vips: &mut [String], discovery: &mut Discovery) {
    for entry in vips {
        if let Some(prefix) = prefix::large(entry)
            && let Some(range) = prefix::free_range(prefix, &discovery.taken)
        {
            discovery.notes.push(format!("{prefix} is too large for a pool, which gets {range}"));
            *entry = range;
        }
    }
}

fn list<T>(line: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    let items: Vec<T> = line
        .split([',', ' '])
        .filter(|word| !word.is_empty())
        .map(parse)
        .collect::<Result<_, _>>()?;
    if items.is_empty() { Err("name at least one".to_owned()) } else { Ok(items) }
}

/// The question is optional, so an empty line or the end of the input leaves the service unknown.
fn ask_for_service() -> Option<PoolKind> {
    eprintln!(
        "How may the service behind the VIPs run?\n  \
         1  active-active: several nodes may serve at once (web proxy, resolver, router)\n  \
         2  active-standby: on every node, but all clients must use the same one (message broker, \
         two database masters, FTP)\n  \
         3  single-instance: only once (database primary)"
    );
    let answer = ask("Kind of service [2]", |line| match line.to_lowercase().as_str() {
        "1" | "active-active" => Ok(Some(PoolKind::ActiveActive)),
        "2" | "active-standby" => Ok(Some(PoolKind::ActiveStandby)),
        "3" | "single-instance" => Ok(Some(PoolKind::SingleInstance)),
        "" => Ok(None),
        _ => Err("answer 1, 2 or 3".to_owned()),
    });
    answer.unwrap_or(None)
}

/// Repeats the question until the answer parses.
fn ask<T>(question: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, Failure> {
    loop {
        eprint!("{question}: ");
        let _ = io::stderr().flush();
        let mut line = String::new();
        if io::stdin().read_line(&mut line).unwrap_or(0) == 0 {
            return Err(unusable(
                "the input ended before the answer",
                "answer the questions, or use --nodes and --vips",
            ));
        }
        match parse(line.trim()) {
            Ok(answer) => return Ok(answer),
            Err(why) => eprintln!("  {why}"),
        }
    }
}

/// The absolute path of the file of `--package`.
pub(super) fn package(path: &Path) -> Result<PathBuf, Failure> {
    if !path.is_file() {
        return Err(unusable(
            &format!("{} is not a file", path.display()),
            "name the .deb or .rpm with --package",
        ));
    }
    real(path)
}

/// The package or binary for the playbook.
pub(super) fn software(args: &Init) -> Result<Software, Failure> {
    let help = "name the .deb or .rpm with --package";
    match &args.package {
        Some(path) => package(path).map(Software::Package),
        None => std::env::current_exe()
            .map(Software::Binary)
            .map_err(|error| unusable(&format!("cannot find this binary: {error}"), help)),
    }
}

/// The directory that the XDG Base Directory Specification gives to configuration.
fn default_keys(cluster: &ClusterName) -> Result<PathBuf, Failure> {
    let variable =
        |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let config = config
        .ok_or_else(|| unusable("HOME is not set", "name a directory for the keys with --keys"))?;
    Ok(config.join("rendezvip").join(cluster.as_str()))
}

/// The absolute path without `..` and symbolic links. Its end need not exist.
pub(super) fn real(path: &Path) -> Result<PathBuf, Failure> {
    let failed = |error| {
        unusable(&format!("cannot use the path `{}`: {error}", path.display()), "name another one")
    };
    let mut real = PathBuf::new();
    for part in std::path::absolute(path).map_err(failed)?.components() {
        if part == Component::ParentDir {
            real.pop();
        } else {
            real.push(part);
        }
        real = real.canonicalize().unwrap_or(real);
    }
    Ok(real)
}

fn unusable_node(message: String) -> Failure {
    unusable(&message, "write the node as NAME=ADDRESS")
}

/// The error for an argument that `init` cannot use.
pub(super) fn unusable(message: &str, help: &str) -> Failure {
    Failure::new("RV0680", message, help)
}
