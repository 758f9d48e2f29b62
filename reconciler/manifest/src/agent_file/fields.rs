//! Every field of a node configuration (`kind: Agent`): its reader, default and documentation.
//!
//! In: a document. Out: the values in a [`Draft`], or problems. The JSON schema and the manual come
//! from the same table.
//! Not here: how one value is read (`values`), rules across fields (the module above).

use std::time::Duration;

use super::super::check::PROBES;
use super::super::field::{Absent, Form, pattern, words};
use super::super::kinds::node::DEFAULT_PORT;
use super::super::reader::{Reader, absolute_path};
use super::super::table::{Row, keep, row};
use super::super::tree::{Key, Node};
use super::values::{
    author, checks, commit, listen, message_prefix, one_place, one_revision, optional, prefix,
    programs, proxy, rate, reference, relative_path, repository_path, url,
};
use super::{COMMIT_INTERVAL, Draft, Kubernetes, StatusTarget, VerifyMode, Webhook};
use Absent::{Means, Null, Required, Value};
use rendezvip_types::name::InterfaceName;

/// Takes a value into the draft, or reports a problem.
type Read = fn(&mut Reader<'_>, &Key, &Node, &mut Draft);

/// For mappings whose fields have rows of their own, and for checks, which `checks` reads as a
/// whole.
const NOTHING: Read = |_, _, _, _| {};

/// Fields that `status.git` takes from `source.git`.
const OF_SOURCE: Absent = Means("the source's");

/// The table.
pub(in super::super) static FIELDS: &[Row<Draft, ()>] = &[
    row(
        "node",
        Form::Text(&pattern::NAME),
        Null("the host's name in lower case"),
        "The name of this host's `Node` document.",
        "edge-a",
        |r, _, node, draft| draft.file.node = r.name(node, "node"),
    ),
    row(
        "source",
        Form::OneOf(&["git", "directory"]),
        Required,
        "The source of the manifests: [`git`](#sourcegit) or [`directory`](#sourcedirectory).",
        "{git: {url: \"ssh://git@git.example/vips.git\"}}",
        |r, _, node, draft| {
            draft.source_at = node.span;
            one_place(r, node, "source");
        },
    ),
    row(
        "source.git",
        Form::Mapping,
        Means("none"),
        "A git repository that the node fetches.",
        "{url: \"ssh://git@git.example/vips.git\"}",
        |r, _, node, _| one_revision(r, node),
    ),
    row(
        "source.git.url",
        Form::Text(&pattern::GIT_URL),
        Required,
        "`ssh://`, `https://`, `file://`, `user@host:path` or an absolute path. Do not put a password into it.",
        "ssh://git@git.example/vips.git",
        |r, _, node, draft| keep(&mut draft.git().remote.url, url(r, node)),
    ),
    row(
        "source.git.branch",
        Form::Text(&pattern::TEXT),
        Value("main"),
        "The branch to follow.",
        "main",
        |r, _, node, draft| {
            keep(&mut draft.git().branch, reference(r, node, "branch", "refs/heads/"))
        },
    ),
    row(
        "source.git.tag",
        Form::Text(&pattern::TEXT),
        Means("none"),
        "A tag to follow instead of a branch. Moving it backwards counts as a [rewritten \
         history](operations.md#accept-a-rewritten-history).",
        "production",
        |r, _, node, draft| draft.git().tag = reference(r, node, "tag", "refs/tags/"),
    ),
    row(
        "source.git.commit",
        Form::Text(&pattern::COMMIT),
        Means("none"),
        "Stay at this commit of the branch (all 40 digits), for example during a change freeze. Set it on all nodes: \
         the others continue without a node that stays behind. A commit older than the one that runs counts as a \
         [rewritten history](operations.md#accept-a-rewritten-history).",
        "0123456789abcdef0123456789abcdef01234567",
        |r, _, node, draft| draft.git().commit = commit(r, node),
    ),
    row(
        "source.git.path",
        Form::Text(&pattern::TEXT),
        Value("."),
        "The directory with the manifests. If it has [several clusters](sites.md), the node follows the one that \
         declares a `Node` of its name.",
        "clusters/lab",
        |r, _, node, draft| keep(&mut draft.git().path, repository_path(r, node)),
    ),
    row(
        "source.git.poll",
        Form::Text(&pattern::DURATION),
        Value("15s"),
        "Interval between fetches. When one node finds a new commit, the others fetch it at once. [Large \
         clusters](#many-nodes-and-one-git-server) fetch less often.",
        "1m",
        |r, _, node, draft| {
            let low = Duration::from_secs(1);
            let high = Duration::from_secs(24 * 3600);
            keep(&mut draft.git().poll, r.duration_within(node, "poll", low, high));
        },
    ),
    row(
        "source.git.sshKeyFile",
        Form::Text(&pattern::PATH),
        Value("/etc/rendezvip/id_ed25519"),
        "Deploy key without a passphrase. It needs write access to report the status.",
        "/etc/rendezvip/deploy_key",
        |r, key, node, draft| {
            keep(&mut draft.git().remote.ssh_key_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "source.git.knownHostsFile",
        Form::Text(&pattern::PATH),
        Value("/etc/rendezvip/known_hosts"),
        "Host keys of the server, from `ssh-keyscan`, in the format of sshd(8). Other servers are refused.",
        "/etc/ssh/ssh_known_hosts",
        |r, key, node, draft| {
            keep(&mut draft.git().remote.known_hosts_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "source.git.credentialsFile",
        Form::Text(&pattern::PATH),
        Null("none"),
        "For https: `user:password` or a token, on the first line. Bitbucket needs `x-token-auth:TOKEN`, a GitLab \
         deploy token needs its own name as the user.",
        "/etc/rendezvip/token",
        |r, key, node, draft| {
            draft.git().remote.credentials_file =
                optional(r, node, |r, node| absolute_path(r, node, &key.text))
        },
    ),
    row(
        "source.git.caFile",
        Form::Text(&pattern::PATH),
        Null("the system's"),
        "For https: the trusted certificate authorities, instead of the system's.",
        "/etc/rendezvip/ca.pem",
        |r, key, node, draft| {
            draft.git().remote.ca_file =
                optional(r, node, |r, node| absolute_path(r, node, &key.text))
        },
    ),
    row(
        "source.git.proxy",
        Form::Text(&pattern::PROXY),
        Means("`https_proxy` and `no_proxy` of the environment"),
        "For https, such as `http://proxy.example:3128`; for ssh, [use a jump \
         host](#agents-jump-hosts-and-credential-helpers). Without it, `https_proxy` and `no_proxy` apply. If the \
         proxy needs a password, set `https_proxy` in a file of mode 0600 and name that file with `EnvironmentFile=` \
         in the service.",
        "http://proxy.example:3128",
        |r, _, node, draft| draft.git().remote.proxy = optional(r, node, proxy),
    ),
    row(
        "source.git.verify",
        Form::Mapping,
        Means("no signatures"),
        "Requires [signed commits](#signed-commits). With `tag`, the commit needs the signature, not the tag. Only \
         the files below are trusted: no key server and no web of trust. The node reads them for each commit. If one \
         is missing or damaged, no commit passes.",
        "{mode: head, allowedSignersFile: /etc/rendezvip/allowed_signers}",
        |_, _, node, draft| draft.verify_at = node.span,
    ),
    row(
        "source.git.verify.mode",
        Form::Words(words::<VerifyMode>),
        Value("none"),
        "`none`: no commit needs a signature. `head`: the newest commit. `strict`: every commit since the one that \
         runs, including merged ones. At the very first start, only the newest one.",
        "none",
        |r, _, node, draft| keep(&mut draft.git().verify.mode, r.word(node, "mode")),
    ),
    row(
        "source.git.verify.allowedSignersFile",
        Form::Text(&pattern::PATH),
        Null("none"),
        "ssh keys in the format of `gpg.ssh.allowedSignersFile`, see ssh-keygen(1). `namespaces` must include `git`. \
         `valid-after` and `valid-before` are UTC and are compared with the commit's time. RSA keys need 2048 bits.",
        "/etc/rendezvip/allowed_signers",
        |r, key, node, draft| {
            draft.git().verify.allowed_signers_file = absolute_path(r, node, &key.text)
        },
    ),
    row(
        "source.git.verify.keyringFile",
        Form::Text(&pattern::PATH),
        Null("none"),
        "OpenPGP keys, from `gpg --export --armor KEY`, checked by `gpgv` (package `gpgv`). Export again after a key \
         expires or is revoked. Forges sign merges with their own key; GitHub's is at \
         `https://github.com/web-flow.gpg`.",
        "/etc/rendezvip/keyring.asc",
        |r, key, node, draft| draft.git().verify.keyring_file = absolute_path(r, node, &key.text),
    ),
    row(
        "source.git.webhook",
        Form::Mapping,
        Means("none"),
        "The [webhook](#webhook) that a forge calls after a push.",
        "{bind: \"0.0.0.0:9748\", secretFile: /etc/rendezvip/webhook.secret}",
        |_, _, _, draft| draft.git().webhook = Some(Webhook::default()),
    ),
    row(
        "source.git.webhook.bind",
        Form::Text(&pattern::LISTEN),
        Required,
        "The address that the forge posts to. The path does not matter.",
        "0.0.0.0:9748",
        |r, _, node, draft| keep(&mut draft.webhook().bind, listen(r, node, "bind", None)),
    ),
    row(
        "source.git.webhook.secretFile",
        Form::Text(&pattern::PATH),
        Required,
        "The forge's secret, on the first line: 16 characters or more, mode 0600.",
        "/etc/rendezvip/webhook.secret",
        |r, key, node, draft| {
            keep(&mut draft.webhook().secret_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "source.directory",
        Form::Text(&pattern::PATH),
        Means("none"),
        "A directory that another program updates, or a symbolic link that it switches.",
        "/srv/vips/current",
        |r, key, node, draft| draft.directory = absolute_path(r, node, &key.text),
    ),
    row(
        "status",
        Form::OneOf(&["git", "directory"]),
        Means("the source's repository, or nowhere with `source.directory`"),
        "The destination of the status: [`git` or `directory`](#status).",
        "{git: {branch: rendezvip/status}}",
        |r, _, node, _| one_place(r, node, "status"),
    ),
    row(
        "status.git",
        Form::Mapping,
        Means("none"),
        "A branch for [the status](status-branch.md). If the server refuses a push, `rendezvip \
         status` shows `StatusNotWritten` and another node tries. VIPs are not affected.",
        "{branch: rendezvip/status}",
        |_, _, node, draft| draft.status_at = Some(node.span),
    ),
    row(
        "status.git.url",
        Form::Text(&pattern::GIT_URL),
        OF_SOURCE,
        "Another repository.",
        "/srv/status.git",
        |r, _, node, draft| keep(&mut draft.status().remote.url, url(r, node)),
    ),
    row(
        "status.git.branch",
        Form::Text(&pattern::TEXT),
        Value("rendezvip/status"),
        "The branch that the nodes push to, never with force.",
        "rendezvip/lab",
        |r, _, node, draft| {
            keep(&mut draft.status().branch, reference(r, node, "branch", "refs/heads/"))
        },
    ),
    row(
        "status.git.sshKeyFile",
        Form::Text(&pattern::PATH),
        OF_SOURCE,
        "For ssh: another key.",
        "/etc/rendezvip/status_key",
        |r, key, node, draft| {
            keep(&mut draft.status().remote.ssh_key_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "status.git.knownHostsFile",
        Form::Text(&pattern::PATH),
        OF_SOURCE,
        "For ssh: host keys of the server.",
        "/etc/ssh/ssh_known_hosts",
        |r, key, node, draft| {
            keep(&mut draft.status().remote.known_hosts_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "status.git.credentialsFile",
        Form::Text(&pattern::PATH),
        OF_SOURCE,
        "For https: `user:password` or a token, on the first line.",
        "/etc/rendezvip/status_token",
        |r, key, node, draft| {
            draft.status().remote.credentials_file =
                optional(r, node, |r, node| absolute_path(r, node, &key.text))
        },
    ),
    row(
        "status.git.caFile",
        Form::Text(&pattern::PATH),
        OF_SOURCE,
        "For https: certificate authorities.",
        "/etc/rendezvip/ca.pem",
        |r, key, node, draft| {
            draft.status().remote.ca_file =
                optional(r, node, |r, node| absolute_path(r, node, &key.text))
        },
    ),
    row(
        "status.git.proxy",
        Form::Text(&pattern::PROXY),
        OF_SOURCE,
        "For https: a proxy without a password.",
        "http://proxy.example:3128",
        |r, _, node, draft| draft.status().remote.proxy = optional(r, node, proxy),
    ),
    row(
        "status.git.author",
        Form::Mapping,
        Means("`{name: rendezvip, email: rendezvip@NODE}`"),
        "Author of the commits, for forges that accept only known users.",
        "{name: VIP bot, email: bot@example.org}",
        NOTHING,
    ),
    row(
        "status.git.author.name",
        Form::Text(&pattern::AUTHOR),
        Required,
        "The author's name.",
        "VIP bot",
        |r, key, node, draft| keep(&mut draft.author().name, author(r, key, node)),
    ),
    row(
        "status.git.author.email",
        Form::Text(&pattern::AUTHOR),
        Required,
        "The author's mail address.",
        "bot@example.org",
        |r, key, node, draft| keep(&mut draft.author().email, author(r, key, node)),
    ),
    row(
        "status.git.messagePrefix",
        Form::Text(&pattern::PREFIX),
        Means("none"),
        "Text in front of each commit's message, for forges that require a ticket there.",
        "OPS-17",
        |r, _, node, draft| draft.status().message_prefix = message_prefix(r, node),
    ),
    row(
        "status.git.commitInterval",
        Form::Text(&pattern::DURATION),
        Value("15s"),
        "After four commits in quick succession, the least time between two further ones. From `1s` to `15s`.",
        "5s",
        |r, _, node, draft| {
            let interval =
                r.duration_within(node, "commitInterval", Duration::from_secs(1), COMMIT_INTERVAL);
            keep(&mut draft.status().commit_interval, interval);
        },
    ),
    row(
        "status.git.signingKeyFile",
        Form::Text(&pattern::PATH),
        Null("none"),
        "An Ed25519 ssh key without a passphrase that signs the commits. May be the same as `sshKeyFile`. The node \
         then [acts only on commits of trusted nodes](security.md#the-status-branch).",
        "/etc/rendezvip/signing_key",
        |r, key, node, draft| draft.status().signing_key_file = absolute_path(r, node, &key.text),
    ),
    row(
        "status.git.allowedSignersFile",
        Form::Text(&pattern::PATH),
        Null("none"),
        "The signing keys of other clusters on the branch, in the format of `source.git.verify.allowedSignersFile`. \
         The node's own key and those of that file count as well.",
        "/etc/rendezvip/status_signers",
        |r, key, node, draft: &mut Draft| {
            draft.status().allowed_signers_file = absolute_path(r, node, &key.text)
        },
    ),
    row(
        "status.directory",
        Form::Text(&pattern::PATH),
        Means("none"),
        "Write files into a directory instead. The node that writes can change, so use a shared directory.",
        "/srv/status",
        |r, key, node, draft| {
            draft.file.status = absolute_path(r, node, &key.text).map(StatusTarget::Directory)
        },
    ),
    row(
        "gossip",
        Form::Mapping,
        Value("{keyFile: /etc/rendezvip/gossip.key}"),
        "The [connection to the other nodes](#gossip).",
        "{bind: \"10.99.0.10:7847\"}",
        NOTHING,
    ),
    row(
        "gossip.bind",
        Form::Text(&pattern::PEER),
        Means("`0.0.0.0:7847`, and IPv6 too if a Node has such an address"),
        "The local UDP address. The other nodes use `spec.address` of the [Node](repository.md#node).",
        "10.99.0.10:7847",
        |r, _, node, draft| {
            keep(&mut draft.file.gossip.bind, listen(r, node, "bind", Some(DEFAULT_PORT)));
            draft.file.gossip.follows_family = false;
        },
    ),
    row(
        "gossip.keyFile",
        Form::Text(&pattern::PATH),
        Value("/etc/rendezvip/gossip.key"),
        "The cluster's key from `rendezvip keygen`, the same on all nodes, mode 0600. The first line encrypts; all \
         lines are accepted. See [Rotate the gossip key](operations.md#rotate-the-gossip-key).",
        "/etc/rendezvip/lab.key",
        |r, key, node, draft| {
            keep(&mut draft.file.gossip.key_file, absolute_path(r, node, &key.text))
        },
    ),
    row(
        "http",
        Form::Text(&pattern::LISTEN),
        Value("127.0.0.1:9747"),
        "Status page, `/metrics`, `/healthz` and `/readyz`. Read-only and without a password, so choose an address \
         that only trusted clients reach.",
        "10.99.0.10:9747",
        |r, _, node, draft| keep(&mut draft.file.http, listen(r, node, "http", None)),
    ),
    row(
        "control",
        Form::Text(&pattern::TEXT),
        Value("control.sock"),
        "Socket for `drain`, `resume`, `reconcile`, `rollout`, `undo`, `reload` and `form`. Only \
         root and the socket's group may use it. A relative path starts at `stateDir`.",
        "/run/rendezvip/control.sock",
        |r, _, node, draft| keep(&mut draft.file.control, relative_path(r, node, "control")),
    ),
    row(
        "stateDir",
        Form::Text(&pattern::PATH),
        Value("/var/lib/rendezvip"),
        "The node's state and its copy of the repository. Must not be a tmpfs. The packaged service needs \
         `ReadWritePaths=` for another directory, see [the service](install.md#the-systemd-service).",
        "/srv/rendezvip",
        |r, key, node, draft| keep(&mut draft.file.state_dir, absolute_path(r, node, &key.text)),
    ),
    row(
        "allow",
        Form::Mapping,
        Means("everything"),
        "[Limits](#allow) for the repository on this host.",
        "{prefixes: [10.99.0.0/16]}",
        NOTHING,
    ),
    row(
        "allow.prefixes",
        Form::List(&pattern::NETWORK),
        Means("all"),
        "The node accepts only VIPs from these networks. An empty list allows none.",
        "[10.99.0.0/16, \"fd99::/64\"]",
        |r, _, node, draft| {
            draft.file.allow.prefixes = r
                .list(node, "prefixes")
                .map(|items| items.iter().filter_map(|item| prefix(r, item)).collect())
        },
    ),
    row(
        "allow.interfaces",
        Form::Set(&pattern::INTERFACE),
        Means("all, except the links to single containers"),
        "The node adds VIPs only to these interfaces. If the host has a second interface on the same segment, allow \
         it too, or set `net.ipv4.conf.all.arp_ignore=1` ([RV0328](errors.md#rv0328)).",
        "[eth0]",
        |r, _, node, draft| {
            let names = r.names::<InterfaceName>(node, "interfaces", "an interface");
            draft.file.allow.interfaces = Some(names.into_iter().map(|(name, _)| name).collect());
        },
    ),
    row(
        "allow.checkPorts",
        Form::Integers(1, 65_535),
        Means("all"),
        "[Checks of pools](repository.md#health) connect only to these ports. Any other counts as failing. An empty list allows none.",
        "[443, 8008]",
        |r, _, node, draft: &mut Draft| {
            let port = |r: &mut Reader<'_>, item| {
                u16::try_from(r.integer(item, "a port", 1..=65_535)?).ok()
            };
            draft.file.allow.check_ports = r
                .list(node, "checkPorts")
                .map(|items| items.iter().filter_map(|item| port(r, item)).collect());
        },
    ),
    row(
        "checks",
        Form::Mapping,
        Means("none"),
        "[Health checks](#checks) that pools can require, by name.",
        "{https: {tcp: \"127.0.0.1:443\"}}",
        |r, _, node, draft| draft.file.checks = checks(r, node),
    ),
    row(
        "checks.*",
        Form::OneOf(&PROBES),
        Means("none"),
        "A check with exactly one test: `tcp`, `http`, `exec`, `file`, `process` or `nextHop`.",
        "{tcp: \"127.0.0.1:443\"}",
        NOTHING,
    ),
    row(
        "checks.*.tcp",
        Form::Text(&pattern::TCP),
        Means("none"),
        "Passes if `IP:port` or `localhost:port` accepts a connection. `localhost` means `127.0.0.1`, or `::1` if \
         that does not connect.",
        "127.0.0.1:443",
        NOTHING,
    ),
    row(
        "checks.*.http",
        Form::Text(&pattern::HTTP),
        Means("none"),
        "Passes if an `http://` or `https://` URL on this host answers a GET with status 200 to 399. `https://` uses \
         TLS 1.2 or 1.3, verifies no certificate and sends none, like a Kubernetes probe. Servers \
         with P-521 or RSA-PSS keys need TLS 1.3, and Ed448 keys do not work. To verify a \
         certificate, use `exec` with curl.",
        "http://127.0.0.1:8080/healthz",
        NOTHING,
    ),
    row(
        "checks.*.exec",
        Form::Some(&pattern::TEXT),
        Means("none"),
        "Passes if the command exits with 0: its absolute path, then arguments. There is no shell.",
        "[/usr/bin/systemctl, is-active, --quiet, nginx]",
        NOTHING,
    ),
    row(
        "checks.*.file",
        Form::Text(&pattern::PATH),
        Means("none"),
        "Passes while the file exists.",
        "/run/service/ready",
        NOTHING,
    ),
    row(
        "checks.*.process",
        Form::Text(&pattern::PROCESS),
        Means("none"),
        "Passes while a process with this name runs, as in `/proc/PID/comm`.",
        "nginx",
        NOTHING,
    ),
    row(
        "checks.*.nextHop",
        Form::Text(&pattern::NEXT_HOP),
        Means("none"),
        "Passes if a neighbour answers ARP or neighbour discovery: the `default` gateway, the next hop to an address, or \
         `ADDRESS%INTERFACE`. See [routers](routers.md#a-dead-uplink).",
        "default",
        NOTHING,
    ),
    row(
        "checks.*.interval",
        Form::Text(&pattern::DURATION),
        Value("1s"),
        "Time from one start to the next.",
        "5s",
        NOTHING,
    ),
    row(
        "checks.*.timeout",
        Form::Text(&pattern::DURATION),
        Value("500ms"),
        "A slower check fails, and the node kills its command and all child processes.",
        "2s",
        NOTHING,
    ),
    row(
        "checks.*.fall",
        Form::Integer(1, 1_000),
        Value("2"),
        "Failures in a row until the check fails.",
        "3",
        NOTHING,
    ),
    row(
        "checks.*.rise",
        Form::Integer(1, 1_000),
        Value("3"),
        "Successes in a row until it passes again.",
        "1",
        NOTHING,
    ),
    row(
        "hooks",
        Form::Mapping,
        Means("none"),
        "[Scripts](#hooks) that run when VIPs move, and at incidents.",
        "{acquired: [/etc/rendezvip/on-acquired]}",
        NOTHING,
    ),
    row(
        "hooks.acquired",
        Form::List(&pattern::PATH),
        Means("none"),
        "Scripts that run after this node gets VIPs. The VIPs are the arguments, at most 1,000 for each call.",
        "[/etc/rendezvip/on-acquired]",
        |r, key, node, draft| draft.file.hooks.acquired = programs(r, key, node),
    ),
    row(
        "hooks.released",
        Form::List(&pattern::PATH),
        Means("none"),
        "Scripts that run after this node loses VIPs, with the same arguments. At a normal stop, they have 5 s. \
         After a crash of the daemon or the host, they run at its next start.",
        "[/etc/rendezvip/on-released]",
        |r, key, node, draft| draft.file.hooks.released = programs(r, key, node),
    ),
    row(
        "hooks.incident",
        Form::List(&pattern::PATH),
        Means("none"),
        "Scripts that report an [incident](#incidents). One node runs them, once.",
        "[/etc/rendezvip/report]",
        |r, key, node, draft| draft.file.hooks.incident = programs(r, key, node),
    ),
    row(
        "announce",
        Form::Mapping,
        Value("{rate: 10000/s, refresh: 15/s}"),
        "[Limits for announcements](#announce).",
        "{refresh: 30/s}",
        NOTHING,
    ),
    row(
        "announce.rate",
        Form::Text(&pattern::RATE),
        Value("10000/s"),
        "Limit for all ARP and neighbour discovery frames that the node sends for VIPs, on each interface. A new VIP \
         needs three probes and one announcement, so by default each 2,500 VIPs add about a second to a node's first \
         start. See [switches with ARP inspection](#switches-with-arp-inspection).",
        "1000/s",
        |r, key, node, draft| keep(&mut draft.file.announce.rate, rate(r, key, node)),
    ),
    row(
        "announce.refresh",
        Form::Text(&pattern::RATE),
        Value("15/s"),
        "Limit for repeated announcements. They never take more than half of `rate`.",
        "30/s",
        |r, key, node, draft| keep(&mut draft.file.announce.refresh, rate(r, key, node)),
    ),
    row(
        "kubernetes",
        Form::Mapping,
        Means("none"),
        "The [cluster](#kubernetes) whose Services the node serves.",
        "{kubeconfig: /etc/rendezvip/kubeconfig}",
        |_, _, _, draft: &mut Draft| draft.file.kubernetes = Some(Kubernetes::default()),
    ),
    row(
        "kubernetes.kubeconfig",
        Form::Text(&pattern::PATH),
        Means("the pod's ServiceAccount"),
        "A kubeconfig that the daemon's user can read. The node reads it again after each error, \
         and uses no proxy. Its context must name the same namespace on all nodes.",
        "/etc/rendezvip/kubeconfig",
        |r, key, node, draft| draft.kubernetes().kubeconfig = absolute_path(r, node, &key.text),
    ),
    row(
        "kubernetes.class",
        Form::Text(&pattern::TEXT),
        Means("Services without a class"),
        "Serve only Services with this `loadBalancerClass`. Set the same on all nodes.",
        "example.org/rendezvip",
        |r, _, node, draft| {
            let class = r.text(node, "class").filter(|class| !class.is_empty());
            draft.kubernetes().class = class.map(str::to_owned);
        },
    ),
    row(
        "kubernetes.allocate",
        Form::Boolean,
        Value("true"),
        "Give addresses to Services. Set `false` on all nodes while another controller does that.",
        "false",
        |r, key, node, draft| keep(&mut draft.kubernetes().allocate, r.boolean(node, &key.text)),
    ),
    row(
        "kubernetes.waitForKubeProxy",
        Form::Boolean,
        Value("true"),
        "Serve a new address only once kube-proxy is healthy on port 10256, and on the health port \
         of a Local Service. Set `false` if another program, such as Cilium, replaces kube-proxy.",
        "false",
        |r, key, node, draft| {
            keep(&mut draft.kubernetes().wait_for_kube_proxy, r.boolean(node, &key.text));
        },
    ),
    row(
        "kubernetes.ignoreExcludeLabel",
        Form::Boolean,
        Value("false"),
        "Serve in spite of the label `node.kubernetes.io/exclude-from-external-load-balancers`, \
         which kubeadm puts on control-plane nodes.",
        "true",
        |r, key, node, draft| {
            keep(&mut draft.kubernetes().ignore_exclude_label, r.boolean(node, &key.text));
        },
    ),
];
