//! The commands and HTTP routes that leave a cluster as it is.

use std::io::{self, Read as _};
use std::net::IpAddr;
use std::process::Command;

use rendezvip_lab::namespace::{ROOT, failure};
use rendezvip_status::snapshot::Snapshot;

use crate::changes;
use crate::meter::{Outcome, Target};
use crate::site::git;
use crate::table::LEAVING;

/// Commands that only read. `VIP`, `NAME` and `POOL` stand for the subject.
const ON_A_NODE: [&str; 15] = [
    "status",
    "status --format json",
    "why VIP",
    "why NAME",
    "why VIP --at 0s",
    "history",
    "history --format json",
    "history --since 12h",
    "history --pool POOL",
    "diff",
    "wait",
    "rollout",
    "may-stop",
    "reload",
    "doctor --for 1ms",
];

const IN_A_CLONE: [&str; 15] = [
    "status --repo .",
    "why VIP --repo .",
    "why NAME --repo .",
    "history --repo .",
    "history --since 12h --repo .",
    "diff --repo .",
    "wait --repo .",
    "rollout --repo .",
    "validate",
    "plan",
    "plan --base HEAD~1",
    "plan --running --format markdown",
    "report",
    "export json",
    "export ansible",
];

/// Commands that write into the clone, which is reset after each.
const WRITING: [&str; 13] = [
    "render",
    "vip add --from 10.99.32.0-10.99.127.255 --pool POOL",
    "vip remove VIP",
    "vip move POOL --pool renamed",
    "move POOL edge-b",
    "node add edge-f=10.99.0.30",
    "node drain edge-b",
    "node remove edge-b",
    "node rename edge-b edge-x",
    "import keepalived FILES/keepalived.conf --nodes a=10.99.0.1,b=10.99.0.2,c=10.99.0.3 --out new",
    "import metallb FILES/metallb.yaml --nodes a=10.99.0.1,b=10.99.0.2,c=10.99.0.3 --out new",
    "import netbox FILES/netbox.csv --out netbox.yaml",
    "init new --nodes a=10.99.0.1,b=10.99.0.2,c=10.99.0.3 --vips 10.99.0.100 --keys FILES/keys",
];

/// Commands whose input is the same for every cluster.
const ANYWHERE: [&str; 3] = ["explain RV0609", "keygen", "schema"];

const ROUTES: [&str; 11] = [
    "/",
    "/healthz",
    "/readyz",
    "/status",
    "/why?vip=VIP",
    "/history",
    "/history?vips=8&incidents=200",
    "/runs?revision=0123456789ab",
    "/pace",
    "/may-stop",
    "/metrics",
];

/// Commands without a row, and the reason.
const UNTIMED: [(&str, &str); 7] = [
    ("run", "it has the row of the start"),
    ("lab", "it plays a story in real time"),
    ("simulate", "its user chooses the duration"),
    ("form", "it needs a cluster that has lost its quorum"),
    ("purge", "it ends the node"),
    ("preflight", "it waits for kubectl"),
    ("help", "it is clap's"),
];

/// The VIP that calls ask about.
pub(crate) struct Subject {
    pub vip: IpAddr,
    /// The name of the VIP in DNS, or its Service.
    pub name: String,
    pub pool: String,
}

/// One row of the table.
pub(crate) struct Call {
    pub name: String,
    kind: Kind,
    /// The arguments or the route, with the subject filled in.
    text: String,
}

#[derive(Clone, Copy)]
enum Kind {
    /// A command with `--config`.
    OnNode,
    InClone,
    Writing,
    Route,
    /// Many clients ask for a route, and leave before the reply.
    Leaving,
}

impl Call {
    fn new(kind: Kind, pattern: &str, subject: &Subject) -> Self {
        let words =
            pattern.split(' ').take_while(|it| !it.starts_with("FILES/") && *it != "--nodes");
        let name = words.take_while(|word| *word != "--from").collect::<Vec<_>>().join(" ");
        let name = match kind {
            Kind::Route => format!("GET {name}"),
            Kind::Leaving => format!("GET {name}{LEAVING}"),
            _ => name,
        };
        let text = pattern
            .replace("VIP", &subject.vip.to_string())
            .replace("NAME", &subject.name)
            .replace("POOL", &subject.pool)
            .replace("FILES", ROOT);
        Self { name, kind, text }
    }

    pub(crate) fn measure(&self, target: &Target<'_>) -> Outcome {
        match self.kind {
            Kind::OnNode => target.measure(|| on_node(target, &self.text)),
            Kind::InClone => target.measure(|| run(target, words(&self.text))),
            Kind::Writing => {
                let outcome = target.measure(|| run(target, words(&self.text)));
                git(&target.clone, &["reset", "--quiet", "--hard"])?;
                git(&target.clone, &["clean", "--quiet", "-ffd"])?;
                let _ = std::fs::remove_dir_all(format!("{ROOT}/keys"));
                outcome
            }
            Kind::Route => target.measure(|| get(target, &self.text).map(|_| 0)),
            Kind::Leaving => target.measure(|| leave(target, &self.text).map(|()| 0)),
        }
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// Runs a command that must succeed, and returns its peak memory in KiB.
fn run(target: &Target<'_>, arguments: Vec<String>) -> io::Result<u64> {
    let (output, peak_kib) = target.run(&arguments)?;
    // The lab's hosts lack a unit of systemd, and its nodes stop soon after a commit.
    let is_verdict = ["doctor", "report"].contains(&&*arguments[0]) && !output.stdout.is_empty();
    if output.status.success() || is_verdict { Ok(peak_kib) } else { Err(failure(&output)) }
}

/// Runs a command with the node's configuration, and returns its peak memory in KiB.
pub(crate) fn on_node(target: &Target<'_>, text: &str) -> io::Result<u64> {
    let mut arguments = words(text);
    arguments.extend(["--config".to_owned(), target.config.display().to_string()]);
    run(target, arguments)
}

/// The body of a reply.
fn get(target: &Target<'_>, route: &str) -> io::Result<String> {
    let mut reply = String::new();
    target.request(route)?.read_to_string(&mut reply)?;
    match reply.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(reply.lines().next().unwrap_or("no reply"))),
    }
}

fn leave(target: &Target<'_>, route: &str) -> io::Result<()> {
    let clients = (0..crate::table::CLIENTS).map(|_| target.request(route));
    drop(clients.collect::<io::Result<Vec<_>>>()?);
    target.wait_until_idle()
}

/// The calls that write no file.
pub(crate) fn reading(subject: &Subject) -> Vec<Call> {
    let lists: [(Kind, &[&str]); 4] = [
        (Kind::InClone, &IN_A_CLONE),
        (Kind::Route, &ROUTES),
        (Kind::Leaving, &["/status", "/why?vip=VIP", "/history", "/metrics"]),
        // A slow `may-stop` of an earlier release keeps the daemon busy, so these come last.
        (Kind::OnNode, &ON_A_NODE),
    ];
    let calls = |(kind, list): (Kind, &[&str])| -> Vec<Call> {
        list.iter().map(|pattern| Call::new(kind, pattern, subject)).collect()
    };
    lists.into_iter().flat_map(calls).collect()
}

/// All calls for a cluster in the lab.
pub(crate) fn all(subject: Subject) -> Vec<Call> {
    let anywhere = ANYWHERE.map(|pattern| Call::new(Kind::InClone, pattern, &subject));
    let writing = WRITING.map(|pattern| Call::new(Kind::Writing, pattern, &subject));
    anywhere.into_iter().chain(writing).chain(reading(&subject)).collect()
}

/// The number of a running node's Services, and the last of them.
pub(crate) fn subject_of_services(target: &Target<'_>) -> io::Result<(usize, Subject)> {
    let status: Snapshot = serde_json::from_str(&get(target, "/status")?)?;
    let services = status.known_services();
    let service = services.last().ok_or(io::ErrorKind::NotFound)?;
    let row = status.vips.iter().find(|row| service.addresses.contains(&row.vip));
    let row = row.ok_or(io::ErrorKind::NotFound)?;
    let name = service.name.clone();
    Ok((services.len(), Subject { vip: row.vip.address(), name, pool: row.pool.to_string() }))
}

/// Fails if `--help` lists a command that has no row and no excuse.
pub(crate) fn check_coverage(binary: &str) -> io::Result<()> {
    let timed = [&ON_A_NODE[..], &IN_A_CLONE, &WRITING, &ANYWHERE, &changes::ORDERS].concat();
    let mut known: Vec<&str> = timed.iter().filter_map(|it| it.split(' ').next()).collect();
    known.extend(UNTIMED.map(|(command, _reason)| command));
    let help = Command::new(binary).arg("--help").output()?;
    let help = String::from_utf8_lossy(&help.stdout);
    let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    let mut listed = rows.map(|(word, _)| word).filter(|it| it.starts_with(char::is_lowercase));
    match listed.find(|command| !known.contains(command) && !command.contains(' ')) {
        Some(command) => Err(io::Error::other(format!("`{command}` has no row"))),
        None => Ok(()),
    }
}
