//! The node configuration (`kind: Agent`): the source, addresses, limits and checks of one host.
//!
//! In: the file's text. Out: [`AgentFile`] with all defaults, or all problems.
//! Not here: each field with its reader and documentation (`fields`), reading the file from disk
//! (`agent`).

pub(super) mod fields;
mod secrets;
mod values;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use super::check::{Check, Probe};
use super::diagnostic::{Code, Diagnostic, Span, quoted};
use super::field::{Word, keys};
use super::kinds::node::DEFAULT_PORT;
use super::reader::{Reader, is_null};
use super::table;
use super::tree::{self, Node, Value};
use fields::FIELDS;
use rendezvip_types::git_url::GitUrl;
use rendezvip_types::name::{CheckName, InterfaceName, NameError, NodeName};
use rendezvip_types::text;
pub use secrets::masked;

/// The default path of the file.
pub const DEFAULT_PATH: &str = "/etc/rendezvip/node.yaml";

/// The node configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentFile {
    /// `node`: the declared node that this host is. `None` means the host's name in lower case.
    pub node: Option<NodeName>,
    /// `source`: the repository or directory of the manifests.
    pub source: Source,
    /// `status`: the place for the status. `None` if the source is a directory and the file names
    /// no place.
    pub status: Option<StatusTarget>,
    /// `gossip`: the datagrams between nodes.
    pub gossip: Gossip,
    /// `http`: the address of the status page, metrics and JSON.
    pub http: SocketAddr,
    /// `control`: the control socket, made absolute by `stateDir`.
    pub control: PathBuf,
    /// `stateDir`: the directory for state that outlives a restart.
    pub state_dir: PathBuf,
    /// `allow`: the most that a repository may claim on this host.
    pub allow: Allow,
    /// `checks`: the checks that pools list under `health`.
    pub checks: BTreeMap<CheckName, Check>,
    /// `hooks`: programs that run after VIPs moved, and at incidents.
    pub hooks: Hooks,
    /// `announce`: limits per interface.
    pub announce: Announce,
    /// `kubernetes`: the cluster whose Services this node serves.
    pub kubernetes: Option<Kubernetes>,
}

impl AgentFile {
    /// The name of this host as a node: `node`, or the host's name in lower case.
    pub fn node_name(&self, host_name: &str) -> Result<NodeName, NameError> {
        self.node.clone().map_or_else(|| NodeName::new(&host_name.to_lowercase()), Ok)
    }
}

/// `source`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Source {
    /// A repository that the node fetches.
    Git(GitSource),
    /// A directory that another program keeps up to date.
    Directory(PathBuf),
}

/// How to reach a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// ssh, https, file or a path.
    pub url: String,
    /// Key for ssh.
    pub ssh_key_file: PathBuf,
    /// Host keys for ssh.
    pub known_hosts_file: PathBuf,
    /// For https: `user:password` or a token, on the first line.
    pub credentials_file: Option<PathBuf>,
    /// For https: certificate authorities, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// For https: the proxy. `None` means the one of the environment.
    pub proxy: Option<String>,
    /// The directory with the administrator's `gitconfig` and `ssh_config`, if they exist. The file
    /// has no field for it.
    pub settings_dir: PathBuf,
}

impl Remote {
    /// The parts of the URL. Messages show this value, because it hides the password.
    pub fn git_url(&self) -> GitUrl<'_> {
        GitUrl::new(&self.url)
    }
}

impl Default for Remote {
    fn default() -> Self {
        Self {
            url: String::new(),
            ssh_key_file: "/etc/rendezvip/id_ed25519".into(),
            known_hosts_file: "/etc/rendezvip/known_hosts".into(),
            credentials_file: None,
            ca_file: None,
            proxy: None,
            settings_dir: "/etc/rendezvip".into(),
        }
    }
}

/// `source.git`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitSource {
    /// The repository.
    pub remote: Remote,
    /// The branch to follow.
    pub branch: String,
    /// A tag to follow, instead of the branch.
    pub tag: Option<String>,
    /// The commit of the branch to stay at.
    pub commit: Option<String>,
    /// Folder of the manifests in the repository, without a leading or trailing `/`; empty is all
    /// of it.
    pub path: String,
    /// The time between two fetches.
    pub poll: Duration,
    /// The rule for signatures of commits, and the keys that may sign.
    pub verify: Verify,
    /// The address for webhooks of a forge; none by default.
    pub webhook: Option<Webhook>,
}

impl Default for GitSource {
    fn default() -> Self {
        Self {
            remote: Remote::default(),
            branch: "main".to_owned(),
            tag: None,
            commit: None,
            path: String::new(),
            poll: Duration::from_secs(15),
            verify: Verify::default(),
            webhook: None,
        }
    }
}

impl GitSource {
    /// The branch or tag to follow, which is also the label of revisions.
    pub fn label(&self) -> &str {
        self.tag.as_ref().unwrap_or(&self.branch)
    }

    /// The reference on the server.
    pub fn reference(&self) -> String {
        format!("refs/{}/{}", if self.tag.is_some() { "tags" } else { "heads" }, self.label())
    }
}

/// `source.git.webhook`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// The address that forges post to.
    pub bind: SocketAddr,
    /// The secret that the forge signs with, on the first line.
    pub secret_file: PathBuf,
}

impl Default for Webhook {
    /// Both fields are required.
    fn default() -> Self {
        Self { bind: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)), secret_file: PathBuf::new() }
    }
}

/// `source.git.verify`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Verify {
    /// Which commits need a signature.
    pub mode: VerifyMode,
    /// ssh: an allowed signers file (ssh-keygen(1)).
    pub allowed_signers_file: Option<PathBuf>,
    /// OpenPGP: a keyring.
    pub keyring_file: Option<PathBuf>,
}

/// `source.git.verify.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum VerifyMode {
    /// No commit.
    #[default]
    None,
    /// The commit that is to run.
    Head,
    /// Every commit since the one that runs.
    Strict,
}

impl Word for VerifyMode {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("none", Self::None, "No commit has to be signed."),
        ("head", Self::Head, "The commit that is to run has to be signed."),
        ("strict", Self::Strict, "Every commit since the one that runs has to be signed."),
    ];
}

/// `status.git.author`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Author {
    /// A name.
    pub name: String,
    /// An address.
    pub email: String,
}

/// `status`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum StatusTarget {
    /// A branch.
    Git(GitStatus),
    /// A directory.
    Directory(PathBuf),
}

/// The default and the maximum of `status.git.commitInterval`.
pub const COMMIT_INTERVAL: Duration = Duration::from_secs(15);

/// `status.git`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitStatus {
    /// The repository to push to; the source's by default.
    pub remote: Remote,
    /// The branch.
    pub branch: String,
    /// The author of the commits; the node by default.
    pub author: Option<Author>,
    /// A text in front of the commits' messages.
    pub message_prefix: Option<String>,
    /// The least time between two commits, after the first few.
    pub commit_interval: Duration,
    /// An ssh key that signs commits; they are not signed by default.
    pub signing_key_file: Option<PathBuf>,
    /// The ssh keys with which other clusters sign.
    pub allowed_signers_file: Option<PathBuf>,
}

/// `gossip`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// The address for datagrams; 0.0.0.0:7847 by default.
    pub bind: SocketAddr,
    /// The file leaves `bind` out, so the daemon adds IPv6 if a Node needs it.
    pub follows_family: bool,
    /// The cluster's key; default `/etc/rendezvip/gossip.key`.
    pub key_file: PathBuf,
}

impl Default for Gossip {
    fn default() -> Self {
        let bind = SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT));
        Self { bind, follows_family: true, key_file: "/etc/rendezvip/gossip.key".into() }
    }
}

/// `allow`; `None` allows all, an empty list nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Allow {
    /// VIPs have to be in one of these.
    pub prefixes: Option<Vec<IpNet>>,
    /// Only these interfaces may carry VIPs.
    pub interfaces: Option<Vec<InterfaceName>>,
    /// Checks that pools declare may connect only to these ports.
    pub check_ports: Option<Vec<u16>>,
}

/// `hooks`: absolute paths of programs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hooks {
    /// Run after the node took VIPs.
    pub acquired: Vec<PathBuf>,
    /// Run after the node gave VIPs away.
    pub released: Vec<PathBuf>,
    /// Run once for each incident in the cluster.
    pub incident: Vec<PathBuf>,
}

/// `announce`: frames a second per interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announce {
    /// First announcements; default 10,000.
    pub rate: u32,
    /// Repeated announcements; default 15.
    pub refresh: u32,
}

impl Default for Announce {
    fn default() -> Self {
        Self { rate: 10_000, refresh: 15 }
    }
}

/// `kubernetes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kubernetes {
    /// `None` means the ServiceAccount of the pod.
    pub kubeconfig: Option<PathBuf>,
    /// The `loadBalancerClass` to serve. `None` means Services without a class.
    pub class: Option<String>,
    /// Whether the node gives addresses to Services.
    pub allocate: bool,
    /// Whether a new offer waits for kube-proxy.
    pub wait_for_kube_proxy: bool,
    /// Whether the node serves although a label excludes it from load balancers.
    pub ignore_exclude_label: bool,
}

impl Default for Kubernetes {
    fn default() -> Self {
        Self {
            kubeconfig: None,
            class: None,
            allocate: true,
            wait_for_kube_proxy: true,
            ignore_exclude_label: false,
        }
    }
}

/// Reads a node configuration. Diagnostics call it `path`.
pub fn parse_agent(text: &[u8], path: &str) -> Result<AgentFile, Vec<Diagnostic>> {
    parse(text, path).map_err(|mut diagnostics| {
        secrets::remove_from(&mut diagnostics, &text::lossy(text));
        diagnostics
    })
}

fn parse(text: &[u8], path: &str) -> Result<AgentFile, Vec<Diagnostic>> {
    let file: Arc<str> = path.into();
    let mut out = Vec::new();
    let parsed = tree::text(&file, text).map_err(|diagnostic| vec![diagnostic])?;
    let tree = tree::read(&file, &parsed);
    let not_one = |message: &str| {
        Diagnostic::new(Code::NotAnAgentFile, &file, Span::FIRST, message).help(
            "it is one document that begins with `apiVersion: rendezvip/v1` and `kind: Agent`",
        )
    };
    let mut documents = tree.documents.into_iter().filter(|document| !is_null(&document.root));
    let agent = match (tree.broken, documents.next(), documents.next()) {
        (Some(broken), ..) => return Err(vec![broken]),
        (_, Some(document), None) => {
            out.extend(document.remarks);
            read(&mut Reader { file: &file, out: &mut out }, &document.root)
        }
        (_, None, _) => return Err(vec![not_one("the file is empty")]),
        (_, _, Some(second)) => {
            let mut diagnostic = not_one("the file has more than one document");
            diagnostic.place.span = second.root.span;
            return Err(vec![diagnostic]);
        }
    };
    match agent {
        Some(agent) if out.is_empty() => Ok(agent),
        _ => {
            tree::explain_layout(&parsed, &mut out);
            out.sort_by(|a, b| a.place.cmp(&b.place));
            Err(out)
        }
    }
}

/// The default branch for the status.
pub const STATUS_BRANCH: &str = "rendezvip/status";

/// A file while it is read. After an error, nobody uses the values that still are defaults.
#[derive(Debug)]
pub(super) struct Draft {
    file: AgentFile,
    git: Option<GitSource>,
    directory: Option<PathBuf>,
    status: Option<GitStatus>,
    source_at: Span,
    verify_at: Span,
    status_at: Option<Span>,
}

impl Default for Draft {
    fn default() -> Self {
        let file = AgentFile {
            node: None,
            source: Source::Directory(PathBuf::new()),
            status: None,
            gossip: Gossip::default(),
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, 9747)),
            control: "control.sock".into(),
            state_dir: "/var/lib/rendezvip".into(),
            allow: Allow::default(),
            checks: BTreeMap::new(),
            hooks: Hooks::default(),
            announce: Announce::default(),
            kubernetes: None,
        };
        Self {
            file,
            git: None,
            directory: None,
            status: None,
            source_at: Span::FIRST,
            verify_at: Span::FIRST,
            status_at: None,
        }
    }
}

impl Draft {
    fn git(&mut self) -> &mut GitSource {
        self.git.get_or_insert_default()
    }

    fn kubernetes(&mut self) -> &mut Kubernetes {
        self.file.kubernetes.get_or_insert_default()
    }

    fn webhook(&mut self) -> &mut Webhook {
        self.git().webhook.get_or_insert_default()
    }

    /// The status branch, which takes from the source whatever it does not set itself. The source
    /// is read first.
    fn status(&mut self) -> &mut GitStatus {
        let git = &self.git;
        self.status.get_or_insert_with(|| GitStatus {
            remote: git.as_ref().map(|git| git.remote.clone()).unwrap_or_default(),
            branch: STATUS_BRANCH.to_owned(),
            author: None,
            message_prefix: None,
            commit_interval: COMMIT_INTERVAL,
            signing_key_file: None,
            allowed_signers_file: None,
        })
    }

    fn author(&mut self) -> &mut Author {
        self.status().author.get_or_insert_default()
    }

    /// Applies the rules across fields.
    fn finish(mut self, r: &mut Reader<'_>) -> AgentFile {
        if self.status_at.is_some() || (self.git.is_some() && self.file.status.is_none()) {
            let status = self.status().clone();
            let at = self.status_at.unwrap_or(self.source_at);
            match &self.git {
                Some(git) if git.remote.url == status.remote.url && git.branch == status.branch => {
                    own_branch(r, at, &status.branch);
                }
                None if self.directory.is_some() && status.remote.url.is_empty() => {
                    let message = "status.git has no `url`, and the source has none either";
                    r.error(Code::BadSource, at, message, "give it a `url`");
                }
                _ => {}
            }
            self.file.status = Some(StatusTarget::Git(status));
        }
        let mut file = self.file;
        file.control = file.state_dir.join(file.control);
        file.source = match self.git {
            Some(git) => {
                let has_keys =
                    git.verify.allowed_signers_file.is_some() || git.verify.keyring_file.is_some();
                if git.verify.mode != VerifyMode::None && !has_keys {
                    let help = "give it `allowedSignersFile` (ssh) or `keyringFile` (OpenPGP)";
                    r.error(
                        Code::VerifyIncomplete,
                        self.verify_at,
                        "verify asks for signatures and names no keys",
                        help,
                    );
                }
                Source::Git(git)
            }
            None => Source::Directory(self.directory.unwrap_or_default()),
        };
        file
    }
}

fn read(r: &mut Reader<'_>, root: &Node) -> Option<AgentFile> {
    // In a document of another kind every key would be unknown: one error says more than a list.
    for (key, right) in [("apiVersion", "rendezvip/v1"), ("kind", "Agent")] {
        if let Some((node, Value::Scalar { text, .. })) =
            root.get(key).map(|node| (node, &node.value))
            && text != right
        {
            let message = format!("{key} is {}, not `{right}`", quoted(text));
            let help =
                "a node configuration has `kind: Agent`; other kinds belong in the repository";
            r.error(Code::NotAnAgentFile, node.span, message, help);
            return None;
        }
    }
    let known = keys(FIELDS.iter().map(|row| &row.field), "");
    let fields = r.mapping(root, "an Agent", &[vec!["apiVersion", "kind"], known].concat())?;
    for key in ["apiVersion", "kind"] {
        r.require(&fields, key, "an Agent").and_then(|node| r.text(node, key));
    }
    let mut draft = Draft::default();
    table::read(r, &fields, "an Agent", "", FIELDS, &mut draft);
    Some(draft.finish(r))
}

/// A report on the source's own branch would be a new revision, and cause the next report.
fn own_branch(r: &mut Reader<'_>, at: Span, branch: &str) {
    let message = format!("status would go to the source's own branch {}", quoted(branch));
    let help = if branch == STATUS_BRANCH {
        "let `source.git.branch` name the branch of the manifests, such as `main`"
    } else {
        "give it a branch of its own, such as `rendezvip/status`"
    };
    r.error(Code::BadSource, at, message, help);
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: rendezvip/v1\nkind: Agent\n";

    fn good(body: &str) -> AgentFile {
        parse_agent(format!("{HEAD}{body}").as_bytes(), "node.yaml").unwrap()
    }

    fn bad(body: &str) -> Vec<String> {
        let problems = parse_agent(format!("{HEAD}{body}").as_bytes(), "node.yaml").unwrap_err();
        problems
            .iter()
            .map(|problem| {
                format!(
                    "{}:{} {}",
                    problem.place.span.start.line, problem.place.span.start.column, problem.code
                )
            })
            .collect()
    }

    #[test]
    fn minimal_file_gets_all_defaults() {
        let file = good("source: {git: {url: /srv/vips.git}}\n");
        let Source::Git(git) = &file.source else { panic!("git") };
        assert_eq!(
            (git.branch.as_str(), git.path.as_str(), git.poll),
            ("main", "", Duration::from_secs(15))
        );
        assert_eq!(git.verify, Verify::default());
        assert_eq!(
            file.status,
            Some(StatusTarget::Git(GitStatus {
                remote: Remote { url: "/srv/vips.git".into(), ..Remote::default() },
                branch: "rendezvip/status".into(),
                author: None,
                message_prefix: None,
                commit_interval: COMMIT_INTERVAL,
                signing_key_file: None,
                allowed_signers_file: None,
            }))
        );
        assert_eq!(file.gossip.bind.to_string(), "0.0.0.0:7847");
        assert_eq!(file.http.to_string(), "127.0.0.1:9747");
        assert_eq!(file.control, PathBuf::from("/var/lib/rendezvip/control.sock"));
        assert_eq!(file.allow, Allow::default());
        assert_eq!(file.announce, Announce { rate: 10_000, refresh: 15 });
        assert_eq!(file.node_name("Edge-A.example").unwrap().as_str(), "edge-a.example");
        assert!(file.node_name("edge_a").is_err());
        assert_eq!((file.node, file.checks.len(), file.hooks), (None, 0, Hooks::default()));
    }

    /// A proxy with a password is refused: other users may read this file.
    #[test]
    fn status_uses_source_proxy() {
        let proxies = |body: &str| {
            let file = good(body);
            let Source::Git(git) = file.source else { panic!("git") };
            let Some(StatusTarget::Git(status)) = file.status else { panic!("git") };
            (git.remote.proxy, status.remote.proxy)
        };
        let one = Some("http://p.example:3128".to_owned());
        let other = Some("https://q.example/".to_owned());
        let source =
            "source: {git: {url: \"https://git.example/v\", proxy: \"http://p.example:3128\"}}\n";
        assert_eq!(proxies(source), (one.clone(), one.clone()));
        let status = "status: {git: {proxy: \"https://q.example/\"}}\n";
        assert_eq!(proxies(&format!("{source}{status}")), (one, other));
        for wrong in ["p.example:3128", "socks5://p.example", "http://", "http://p.example/x"] {
            let body = format!("source: {{git: {{url: /srv/v.git, proxy: \"{wrong}\"}}}}\n");
            assert_eq!(bad(&body), ["3:40 RV0508"], "{wrong}");
        }
        let body = format!(
            "{HEAD}source: {{git: {{url: /srv/v.git, proxy: \"http://me:secret@p.example\"}}}}\n"
        );
        let problems = parse_agent(body.as_bytes(), "node.yaml").unwrap_err();
        assert_eq!(problems[0].message, "proxy cannot be `http://*********@p.example`");
    }

    #[test]
    fn documented_file_is_read() {
        let file = good(
            "node: edge-a
source:
  git:
    url: ssh://git@git.example/vips.git
    branch: main
    path: .
    poll: 15s
    sshKeyFile: /etc/rendezvip/id_ed25519
    knownHostsFile: /etc/rendezvip/known_hosts
    verify: {mode: none, allowedSignersFile: null, keyringFile: null}
status:
  git: {branch: rendezvip/status}
gossip: {bind: 0.0.0.0:7847, keyFile: /etc/rendezvip/gossip.key}
http: 127.0.0.1:9747
control: control.sock
stateDir: /var/lib/rendezvip
allow: {prefixes: [10.99.0.0/16, fd99::/64], interfaces: [eth0]}
checks: {https: {tcp: \"127.0.0.1:443\", interval: 1s, timeout: 500ms, fall: 2, rise: 3}}
hooks: {acquired: [/etc/rendezvip/on-acquired], released: []}
announce: {rate: 10000/s, refresh: 15/s}
",
        );
        assert_eq!(file.node.unwrap().as_str(), "edge-a");
        assert_eq!(file.allow.prefixes.unwrap().len(), 2);
        let check = &file.checks[&CheckName::new("https").unwrap()];
        assert_eq!(check.probe, Probe::Tcp("127.0.0.1:443".parse().unwrap()));
        assert_eq!(file.hooks.acquired, [PathBuf::from("/etc/rendezvip/on-acquired")]);
    }

    #[test]
    fn all_problems_are_reported_together() {
        let problems = bad("source: {git: {url: http://x/y, branch: a..b, poll: 10, verify: {mode: head}}}
gossip: {bind: localhost, keyFile: gossip.key}
allow: {prefixes: [10.0.0.1/8, 10.0.0.1]}
checks: {a: {}, B: {tcp: x}, c: {http: \"https://a.example\"}, d: {exec: [true]}, e: {process: /bin/x, fall: 0}}
announce: {rate: 15, refresh: 0/s}
htttp: 1
");
        assert_eq!(
            problems,
            [
                "3:21 RV0508",
                "3:41 RV0511",
                "3:53 RV0126",
                "3:65 RV0509",
                "4:16 RV0505",
                "4:36 RV0503",
                "5:20 RV0504",
                "5:32 RV0504",
                "6:13 RV0506",
                "6:17 RV0124",
                "6:26 RV0506",
                "6:40 RV0506",
                "6:72 RV0506",
                "6:94 RV0506",
                "6:108 RV0127",
                "7:18 RV0507",
                "7:31 RV0507",
                "8:1 RV0120",
            ]
        );
    }

    #[test]
    fn tag_commit_webhook_and_author_are_read() {
        let file = good(
            "source: {git: {url: /a, commit: 0123456789abcdef0123456789abcdef01234567, webhook: {bind: \"[::]:9748\", secretFile: /s}}}
status: {git: {author: {name: VIP bot, email: bot@example.org}, messagePrefix: 'OPS-17: ', signingKeyFile: /k}}
",
        );
        let Source::Git(git) = &file.source else { panic!("git") };
        assert!(
            git.commit.is_some() && git.webhook.as_ref().is_some_and(|it| it.bind.port() == 9748)
        );
        let Some(StatusTarget::Git(status)) = &file.status else { panic!("git") };
        assert_eq!(status.message_prefix.as_deref(), Some("OPS-17:"));
        assert_eq!(status.author.as_ref().map(|it| it.email.as_str()), Some("bot@example.org"));
        assert_eq!(status.signing_key_file.as_deref(), Some(std::path::Path::new("/k")));
        let file = good("source: {git: {url: /a, tag: refs/tags/v1}}\n");
        let Source::Git(git) = &file.source else { panic!("git") };
        assert_eq!(git.tag.as_deref(), Some("v1"));
        assert_eq!(bad("source: {git: {url: /a, tag: v1, branch: main}}\n"), ["3:42 RV0502"]);
        assert_eq!(bad("source: {git: {url: /a, commit: 01234abc}}\n"), ["3:33 RV0511"]);
        assert_eq!(
            bad("source: {git: {url: /a, webhook: {bind: \"0.0.0.0:9748\"}}}\n"),
            ["3:34 RV0121"]
        );
        let nameless =
            "source: {git: {url: /a}}\nstatus: {git: {author: {name: \"<>\", email: a@b}}}\n";
        assert_eq!(bad(nameless), ["4:31 RV0502"]);
        for prefix in ["' '", "\"a\\nb\""] {
            let text = format!(
                "source: {{git: {{url: /a}}}}\nstatus: {{git: {{messagePrefix: {prefix}}}}}\n"
            );
            assert_eq!(bad(&text), ["4:31 RV0502"], "{prefix}");
        }
    }

    #[test]
    fn source_and_status_have_one_place() {
        assert_eq!(bad("source: {}\n"), ["3:9 RV0502"]);
        assert_eq!(bad("source: {git: {url: /a}, directory: /b}\n"), ["3:9 RV0502"]);
        assert_eq!(bad("source: {directory: /b}\nstatus: {git: {}}\n"), ["4:15 RV0502"]);
        assert_eq!(
            bad("source: {git: {url: /a}}\nstatus: {git: {branch: main}}\n"),
            ["4:15 RV0502"]
        );
        assert_eq!(
            bad("source: {git: {url: /a, branch: rendezvip/status}}\n"),
            ["3:9 RV0502"],
            "by default, too"
        );
        assert_eq!(good("source: {directory: /b}\n").status, None);
        let status = good("source: {directory: /b}\nstatus: {directory: /c}\n").status;
        assert_eq!(status, Some(StatusTarget::Directory("/c".into())));
    }

    #[test]
    fn http_check_has_address_and_path() {
        let file = good(
            "source: {directory: /b}\nchecks: {a: {http: \"http://localhost:8080/healthz?x=1\"}}\n",
        );
        let probe = &file.checks[&CheckName::new("a").unwrap()].probe;
        let Probe::Http { address, host, path, .. } = probe else { panic!("http") };
        assert_eq!(
            (address.to_string().as_str(), host.as_str(), path.as_str()),
            ("127.0.0.1:8080", "localhost:8080", "/healthz?x=1")
        );
    }
}
