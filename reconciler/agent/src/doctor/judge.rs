//! Judges a host: what is fine, worth knowing or must be fixed, and which heartbeat suits it.
//!
//! In: [`Facts`]. Out: [`Finding`]s in a fixed order, and [`Fits`]. Not here: collecting facts
//! (`doctor`), output (`cli`).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use super::capability::{IPC_LOCK, NET_ADMIN, NET_RAW, SYS_NICE};
use super::service::Attempts;
use super::trial::Trial;
use super::{Facts, Interface, KeptFile, Mode, Peers, Refusal, Rights, Seen, Whose};
use crate::host::fence::{Coverage, WITH_TRANSACTIONS};
use crate::host::nftables::rewrites;
use crate::host::surroundings::host_watch::MissingAddress;
use crate::host::surroundings::ruleset::SavedTables;
use crate::system::error::HostCode;
use rendezvip_manifest::desired::{Failover, Profile};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::timing::Timing;
use rendezvip_status::assessment::Silence;
use rendezvip_status::assessment::assess;
use rendezvip_status::snapshot::{MemberStatus, Snapshot};
use rendezvip_types::drift;
use rendezvip_types::duration::written;
use rendezvip_types::note::{Grade, Reason};
use rendezvip_types::phrase::and_more;
use rendezvip_types::time::micros;

/// The verdict of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// As it should be.
    Fine,
    /// Worth knowing, but no action is needed.
    Note,
    /// Must be fixed. JSON calls it `mend`.
    Mend,
    /// Could not be checked.
    Unseen,
}

impl State {
    /// The verdict as people read it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Fine => "ok",
            Self::Note => "note",
            Self::Mend => "fix",
            Self::Unseen => "skip",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Subject of the check: a word, or the name of an interface.
    pub check: String,
    /// The verdict.
    pub state: State,
    /// The error code, if something must be fixed.
    pub code: Option<String>,
    /// The result in a sentence.
    pub message: String,
    /// The remedy.
    pub help: Option<String>,
}

impl Finding {
    /// The subject as people read it. The JSON has an earlier name for the fence.
    pub fn subject(&self) -> &str {
        if self.check == "gate" { "fence" } else { &self.check }
    }

    /// A problem that prevents the daemon from starting, or an error from the kernel.
    pub fn refused(check: &str, Refusal { code, message, help }: Refusal) -> Self {
        Self { check: check.to_owned(), state: State::Mend, code: Some(code), message, help }
    }
}

/// The parts of this host that its daemon cannot repair, by that daemon's status.
pub fn drift(status: &Snapshot) -> Vec<Finding> {
    let own = status
        .members
        .iter()
        .filter(|member| member.node == status.node)
        .flat_map(MemberStatus::notes);
    let mut findings = Vec::new();
    for note in own.filter(|note| note.reason == Reason::HostDrift) {
        let message =
            note.message.trim_start_matches(drift::CODE).trim_start_matches(": ").to_owned();
        let help = format!(
            "the daemon keeps trying; `rendezvip explain {}` lists the usual causes",
            drift::CODE
        );
        let refusal = Refusal { code: drift::CODE.to_owned(), message, help: Some(help) };
        findings.push(Finding::refused("drift", refusal));
    }
    findings
}

/// The daemon's own findings about the cluster. They are notes, because they may be about another
/// host, and must not stop the playbook that brings their fix. The exception is a refused status:
/// a server applies its rules only to real commits, so no other check finds that.
pub fn recent_faults(status: &Snapshot) -> Vec<Finding> {
    let mut all = Findings(Vec::new());
    let assessment = status.assessment.clone().unwrap_or_else(|| assess(status));
    for finding in assessment.findings.iter().filter(|it| it.reason.grade() > Grade::Ok) {
        let message = printable(finding.message.trim_end_matches('.'));
        let explain = format!("see `rendezvip explain {}`", finding.reason);
        let help = printable(finding.remedy.as_ref().unwrap_or(&explain));
        let is_own = finding.nodes().contains(&status.node);
        match finding.reason {
            Reason::StatusNotWritten if is_own => all.mend("status", "RV0421", message, help),
            Reason::HookFailed if is_own => all.note("hooks", message, help),
            // These have more detailed checks.
            Reason::HostDrift | Reason::ForwardingBlocked | Reason::ForwardingDoubtful
                if is_own => {}
            Reason::ForeignClaim => {}
            _ => all.note("status", message, help),
        }
    }
    let mut contested = status.contested();
    if let Some((vip, note)) = contested.next() {
        let message = format!("{vip}{}: {}", and_more(contested.count()), printable(&note.message));
        all.note("vips", message, "`rendezvip status` lists each VIP with its cause");
    }
    all.0
}

/// Whether this node of a pair could win a tie, by its daemon's status.
pub fn tie(status: &Snapshot) -> Option<Finding> {
    let tie = status.members.iter().find(|member| member.node == status.node)?.tie.as_ref()?;
    let fine = |message| Finding {
        check: "tie".to_owned(),
        state: State::Fine,
        code: None,
        message,
        help: None,
    };
    Some(match (tie.warning(), tie.push_millis) {
        (Some(reason), _) => {
            let state = if tie.has_borrowed_vote() {
                "serves alone"
            } else {
                "cannot take over from its peer"
            };
            let message = format!("this node {state}: {}", printable(reason));
            let help = Some("`rendezvip explain RV0442` lists the causes".to_owned());
            Finding::refused("tie", Refusal { code: "RV0442".to_owned(), message, help })
        }
        (None, Some(millis)) if tie.won_with.is_none() => {
            fine(format!("the git server takes this node's ticket in {millis} ms"))
        }
        (None, _) => fine("this node has won the tie".to_owned()),
    })
}

/// Common heartbeat intervals in milliseconds, all valid by the schema.
const HEARTBEATS: [u64; 12] = [20, 25, 50, 100, 150, 200, 300, 500, 1000, 2000, 5000, 10_000];
/// Safety factor. Months bring longer delays than a measurement of some seconds.
const MARGIN: u64 = 3;

/// Whether the heartbeat suits this host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Fits {
    /// Shortest suitable heartbeat in milliseconds. `None` if there is none.
    pub shortest_ms: Option<u64>,
    /// The declared heartbeat, or the default.
    pub declared_ms: u64,
    /// Whether a declared heartbeat could be read here.
    pub known: bool,
    /// Whether the heartbeat is the default, because the repository declares none or could not be
    /// read.
    #[serde(skip)]
    pub is_default: bool,
    /// `default` or `fast`.
    pub profile: &'static str,
    /// Whether the declared heartbeat suits this host.
    pub fits: bool,
    /// Longest stall that a lease survives at the declared heartbeat, in microseconds.
    pub survives_us: u64,
    /// Longest measured delay: a late thread plus a round trip.
    pub worst_us: u64,
}

/// Longest stall that a lease survives: from the age at which it is at risk until its end.
fn survives(heartbeat: Duration, profile: Profile) -> u64 {
    let timing = Timing::new(Failover::declared(heartbeat, profile));
    micros(timing.slack())
}

/// Longest delay of the daemon's own event loop, if this process has no real-time priority. A
/// measurement at ordinary priority says little about the daemon.
const fn latest_delay(facts: &Facts) -> Option<u64> {
    match facts.peers {
        Peers::Daemon { latest_us, .. } if !facts.pulse.real_time => Some(latest_us),
        _ => None,
    }
}

/// Finds the heartbeat that suits the measurements.
pub fn fits(facts: &Facts, declared: Option<Failover>) -> Fits {
    let failover = declared.unwrap_or_default();
    let trip = facts.peers.round_trips().map(|(trip, _)| trip.p99).max().unwrap_or(0);
    let worst = latest_delay(facts).unwrap_or(facts.pulse.max) + trip;
    let suits = |heartbeat: Duration| survives(heartbeat, failover.profile) >= worst * MARGIN;
    Fits {
        shortest_ms: HEARTBEATS.into_iter().find(|millis| suits(Duration::from_millis(*millis))),
        declared_ms: micros(failover.heartbeat) / 1000,
        known: declared.is_some(),
        is_default: failover.adapts,
        profile: match failover.profile {
            Profile::Default => "default",
            Profile::Fast => "fast",
        },
        fits: facts.tuned.is_some() || survives(failover.heartbeat, failover.profile) >= worst,
        survives_us: survives(failover.heartbeat, failover.profile),
        worst_us: worst,
    }
}

/// Formats microseconds as milliseconds.
fn millis(micros: u64) -> String {
    format!("{}.{:01} ms", micros / 1000, micros % 1000 / 100)
}

impl Fits {
    /// The result as people read it.
    pub fn sentence(&self) -> String {
        let whose = if self.is_default { "the default" } else { "as declared" };
        let verdict = if !self.fits {
            "DOES NOT FIT"
        } else if self.survives_us < self.worst_us {
            "fits only because the node lengthens its failover time"
        } else {
            "fits"
        };
        let shortest = self.shortest_ms.map_or_else(
            || "none fits that with a threefold margin".to_owned(),
            |shortest| format!("the shortest that fits with a threefold margin is {shortest}ms"),
        );
        format!(
            "heartbeat {}ms ({whose}, profile {}) {verdict}: it survives {}, the worst measured was {}; {shortest}",
            self.declared_ms,
            self.profile,
            millis(self.survives_us),
            millis(self.worst_us),
        )
    }
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(
        &mut self,
        check: &str,
        state: State,
        code: Option<&str>,
        message: String,
        help: Option<String>,
    ) {
        self.0.push(Finding {
            check: check.to_owned(),
            state,
            code: code.map(str::to_owned),
            message,
            help,
        });
    }

    fn fine(&mut self, check: &str, message: impl Into<String>) {
        self.add(check, State::Fine, None, message.into(), None);
    }

    fn note(&mut self, check: &str, message: impl Into<String>, help: impl Into<String>) {
        self.add(check, State::Note, None, message.into(), Some(help.into()));
    }

    fn mend(
        &mut self,
        check: &str,
        code: &str,
        message: impl Into<String>,
        help: impl Into<String>,
    ) {
        self.add(check, State::Mend, Some(code), message.into(), Some(help.into()));
    }

    fn refused(&mut self, check: &str, refusal: &Refusal) {
        self.0.push(Finding::refused(check, refusal.clone()));
    }

    fn unseen(&mut self, check: &str, message: impl Into<String>) {
        self.add(check, State::Unseen, None, message.into(), None);
    }
}

/// Runs all checks.
pub fn judge(facts: &Facts, fits: &Fits) -> Vec<Finding> {
    let mut all = Findings(Vec::new());
    kernel(&mut all, facts);
    rights(&mut all, facts);
    lateness(&mut all, facts, fits);
    clock(&mut all, facts);
    match &facts.interfaces {
        Seen::Not(why) => all.unseen("interfaces", why.clone()),
        Seen::So(found) => interfaces(&mut all, found),
    }
    if !facts.absent.is_empty() {
        let message = format!(
            "`allow.interfaces` names {}, and this host has none of that name",
            facts.absent.join(", ")
        );
        all.mend(
            "interfaces",
            HostCode::InterfaceMissing.code(),
            message,
            HostCode::InterfaceMissing.help(),
        );
    }
    if let Some(missing) = &facts.missing_address {
        all.mend("address", MissingAddress::CODE, missing.to_string(), GIVE_ADDRESS);
    }
    peers(&mut all, facts);
    let closed = |path: &str| match &facts.service {
        Seen::So(attempts) => attempts
            .closed
            .get(Path::new(path))
            .map(|reason| (attempts.user.as_str(), reason.as_str())),
        Seen::Not(_) => None,
    };
    for one in &facts.files {
        file(&mut all, one, closed(&one.path));
    }
    service(&mut all, &facts.service);
    if let Some(state) = &facts.state {
        let closed = closed(&state.path);
        if let Some((user, reason)) = closed {
            let message = format!("the service cannot use {}, as {user}: {reason}", state.path);
            let help = format!("chown {user}: {0}; a unit needs ReadWritePaths={0}", state.path);
            all.mend("state", "RV0326", message, help);
        }
        if state.full {
            let help = "free space there: this node cannot load commits until then";
            all.mend("state", "RV0326", format!("the file system of {} is full", state.path), help);
        }
        if state.volatile {
            let help = "put `stateDir` on a disk: its record of the voters must survive a crash";
            all.mend("state", "RV0327", format!("{} is in memory alone", state.path), help);
        } else if closed.is_none() && !state.full {
            all.fine("state", format!("{} is on a disk", state.path));
        }
    }
    if let Some(refused) = &facts.ports {
        for port in refused {
            all.refused("port", port);
        }
        if refused.is_empty() {
            all.fine("port", "the ports of `gossip` and `http` are free");
        }
    }
    for program in &facts.programs {
        all.refused("program", program);
    }
    for saved in &facts.saved_tables {
        firewall(&mut all, saved);
    }
    if let Some(first) = facts.lingering.first() {
        let more = and_more(facts.lingering.len() - 1);
        all.note(
            "linger",
            format!("this host still accepts traffic for {first}{more}, which moved away: local clients reach the service here, not the new owner"),
            "that ends with the open connections, or a second after a check that the pool names in `health` fails here",
        );
    }
    if !facts.rivals.is_empty() {
        let message =
            format!("{} runs here too, and may answer for addresses", facts.rivals.join(", "));
        all.note(
            "others",
            message,
            "make sure that no address is configured in both: rendezvip reports a foreign claim and does not contest it",
        );
    }
    all.0
}

fn kernel(all: &mut Findings, facts: &Facts) {
    match &facts.fence {
        Seen::Not(why) => all.unseen("gate", format!("whether the kernel can silence VIPs: {why}")),
        Seen::So(Trial::Stands { owned: true, coverage: Coverage::AllFrames, .. }) => {
            all.fine("gate", "the kernel silences this node's VIPs if the daemon hangs");
        }
        Seen::So(Trial::Stands { coverage: Coverage::OwnFrames, .. }) => all.note(
            "gate",
            "the kernel silences this node's VIPs if the daemon hangs, but `nft flush ruleset` \
             lifts that fence for a moment, and other programs can announce VIPs at any time",
            "Linux 5.16 and newer stop other programs too, and 6.9 and newer keep the tables; until then, let nothing \
             flush the ruleset or send `arping` for a VIP",
        ),
        Seen::So(Trial::Stands { owned: false, .. }) => all.note(
            "gate",
            "the kernel silences this node's VIPs if the daemon hangs, but `nft flush ruleset` removes that fence",
            "Linux 6.9 and newer keep it; until then, nothing on this host should flush the ruleset",
        ),
        Seen::So(Trial::Refused(refusal)) => all.refused("gate", refusal),
    }
    if let Seen::So(Trial::Stands { renews_by_frames: false, .. }) = facts.fence {
        let help = "use Linux 5.16 or newer on a host with more than about 2,000 firewall rules";
        all.note("renewals", WITH_TRANSACTIONS, help);
    }
    match &facts.fence {
        Seen::So(Trial::Stands { missing_modules, .. }) if missing_modules.is_empty() => {
            all.fine(
                "handover",
                "the kernel has the modules that forward packets of open connections",
            );
        }
        Seen::So(Trial::Stands { missing_modules, .. }) => {
            let message = format!(
                "the kernel lacks {}: open connections end when their VIP moves, and `spread` does not work",
                missing_modules.join(", ")
            );
            let help = "install the rest of the kernel's modules: linux-modules-extra-$(uname -r) on Ubuntu, \
                        kernel-modules-extra on Red Hat and its relatives";
            all.mend("handover", "RV0331", message, help);
        }
        Seen::So(Trial::Refused(_)) | Seen::Not(_) => {}
    }
    if let Seen::So(Trial::Stands { denies_rewrites: true, .. }) = &facts.fence {
        let help = "use a privileged container or a virtual machine; or avoid `spread`, and set `handover: {linger: 0s}`";
        all.note("resets", rewrites::DENIED, help);
    }
}

/// Reports the daemon's tables in a saved ruleset. The remedy is safe, because the daemon creates its
/// table itself.
fn firewall(all: &mut Findings, saved: &SavedTables) {
    let SavedTables { path, lines, harm } = saved;
    let message = format!("{path} {}", harm.describe());
    let lines: Vec<String> = lines.iter().map(|(first, last)| format!("{first},{last}d")).collect();
    let lines = lines.join(";");
    let lines = if lines.contains(';') { format!("'{lines}'") } else { lines };
    let help = format!(
        "sed -i {lines} {path}   # `table netdev rendezvip`, which the daemon makes by itself"
    );
    all.mend("firewall", "RV0329", message, help);
}

fn rights(all: &mut Findings, facts: &Facts) {
    let rights = &facts.rights;
    let has = |capability: u32| rights.capabilities & 1 << capability != 0;
    let who = match rights.of {
        Whose::Daemon(pid) => format!("the daemon (process {pid})"),
        Whose::Service => "the service".to_owned(),
        Whose::Caller => {
            if matches!(facts.peers, Peers::Daemon { .. }) {
                return all.unseen(
                    "rights",
                    "the daemon's privileges: it runs, and only root can find its process",
                );
            }
            if has(NET_ADMIN) && has(NET_RAW) {
                all.fine("rights", "CAP_NET_ADMIN and CAP_NET_RAW are available to this command");
            } else {
                all.unseen("rights", "the daemon's privileges: it does not run, and this command runs as another user");
            }
            return scheduling(all, rights, "you");
        }
    };
    let missing = [
        (NET_ADMIN, HostCode::NoNetAdmin, "CAP_NET_ADMIN"),
        (NET_RAW, HostCode::NoNetRaw, "CAP_NET_RAW"),
    ];
    let mut whole = true;
    for (capability, code, name) in missing {
        if !has(capability) {
            whole = false;
            all.mend("rights", code.code(), format!("{who} has no {name}"), code.help());
        }
    }
    if whole {
        all.fine("rights", format!("{who} has CAP_NET_ADMIN and CAP_NET_RAW"));
    }
    scheduling(all, rights, if rights.of == Whose::Service { "the service" } else { "the daemon" });
}

/// Memory and priority, which keep the event loop on time.
fn scheduling(all: &mut Findings, rights: &Rights, who: &str) {
    let has = |capability: u32| rights.capabilities & 1 << capability != 0;
    match rights.memlock {
        Some(limit) if !has(IPC_LOCK) => all.note(
            "memory",
            format!(
                "{who} may lock {} KiB (RLIMIT_MEMLOCK): swapping can stall the daemon",
                limit / 1024
            ),
            "CAP_IPC_LOCK, or LimitMEMLOCK=infinity in the unit",
        ),
        _ => all.fine("memory", format!("{who} may lock all memory")),
    }
    if rights.real_time {
        all.fine("priority", format!("{who} may have real-time priority"));
    } else if has(SYS_NICE) || rights.rtprio >= 10 {
        // Only CONFIG_RT_GROUP_SCHED makes the kernel refuse this (sched_setscheduler(2)).
        let message = format!(
            "the kernel refuses {who} real-time priority, because its control group has no budget for it: a busy host can stall the daemon"
        );
        let help = "sysctl -w kernel.sched_rt_runtime_us=-1, and restart the daemon; or a kernel without CONFIG_RT_GROUP_SCHED";
        all.note("priority", message, help);
    } else {
        all.note(
            "priority",
            format!("{who} may have no real-time priority: a busy host can stall the daemon"),
            "CAP_SYS_NICE, or LimitRTPRIO=10 in the unit",
        );
    }
}

/// The remedy for programs and files that the service cannot use.
const SANDBOX: &str = "the service runs without root, sees nothing in /home, /root and /tmp, and writes only to its state directory: \
                       `systemctl edit rendezvip` can permit more";

/// Judges the abilities of the service, as tried.
fn service(all: &mut Findings, attempts: &Seen<Attempts>) {
    let attempts = match attempts {
        Seen::Not(why) => {
            return all
                .unseen("service", format!("whether checks, hooks and git work there: {why}"));
        }
        Seen::So(attempts) => attempts,
    };
    let user = &attempts.user;
    let mut passing = Vec::new();
    for (name, result) in &attempts.checks {
        match result {
            Ok(()) => passing.push(name.as_str()),
            Err(reason) if attempts.denied.contains(name) => {
                let message = format!("`{name}` fails for the service, as {user}: {reason}");
                all.mend("checks", "RV0340", message, SANDBOX);
            }
            Err(reason) => {
                let help = "this node takes no VIP whose pool names the check in `health` until it \
                            passes; if it passes in your shell, see `rendezvip explain RV0340`";
                all.note("checks", format!("`{name}` fails, as {user}: {reason}"), help);
            }
        }
    }
    if !passing.is_empty() {
        all.fine("checks", format!("{} passed, as {user}", passing.join(", ")));
    }
    for (hook, reason) in &attempts.hooks {
        let message =
            format!("{} cannot be run by the service, as {user}: {reason}", hook.display());
        all.mend("hooks", "RV0341", message, SANDBOX);
    }
    git_servers(all, &attempts.servers);
}

/// Judges the replies of the source's server and of the status branch's server, which come in this
/// order.
fn git_servers(all: &mut Findings, servers: &[(String, Result<(), Refusal>)]) {
    if let [(url, fetch), (status_url, push)] = servers
        && url == status_url
    {
        match fetch {
            Ok(()) => all.fine("git", format!("{url} answers, and lets this node fetch")),
            Err(refusal) => all.refused("git", refusal),
        }
        match push {
            Ok(()) => all.fine("git", format!("{url} answers, and gives this node write access")),
            Err(_) if push == fetch => {}
            Err(refusal) => all.refused("git", refusal),
        }
        return;
    }
    for (url, answer) in servers {
        match answer {
            Ok(()) => all.fine("git", format!("{url} answers, and permits what this node needs")),
            Err(refusal) => all.refused("git", refusal),
        }
    }
}

fn lateness(all: &mut Findings, facts: &Facts, fits: &Fits) {
    let pulse = &facts.pulse;
    let measured = match latest_delay(facts) {
        Some(latest) => {
            format!("the daemon woke {} late at the worst since it started", millis(latest))
        }
        None => format!(
            "a thread at {} priority came {} late at the worst, 99 of 100 times {} at most, in {}",
            if pulse.real_time { "real-time" } else { "ordinary" },
            millis(pulse.max),
            millis(pulse.p99),
            written(Duration::from_millis(pulse.span_ms))
        ),
    };
    if let Some(tuned) = &facts.tuned {
        // The node adapts to its stalls, so they need no setting.
        all.fine("lateness", measured);
        let message = format!("peers take over from this node after {tuned}");
        match tuned.is_long() {
            true => all.note(
                "failover",
                message,
                "this needs no setting; the time comes down by itself if its cause ends",
            ),
            false => all.fine("failover", message),
        }
        return;
    }
    if fits.survives_us >= fits.worst_us * MARGIN {
        all.fine("lateness", measured);
    } else if fits.is_default {
        let help = "this needs no setting: by default, the node adapts its failover time to stalls";
        all.note("lateness", measured, help);
    } else {
        let help = "remove `failover.heartbeat` and `profile: fast` from the Cluster, so that the \
                    node adapts, or find out why this host stalls";
        let message = format!(
            "{measured}; with a peer's round trip that is {}, and at a heartbeat of {}ms the node tolerates {}",
            millis(fits.worst_us),
            fits.declared_ms,
            millis(fits.survives_us)
        );
        // A heartbeat that lacks only the safety margin is worth a note. So is a delay measured at
        // ordinary priority, because the event loop would not be that late.
        if fits.fits || !pulse.real_time {
            all.note("lateness", message, help);
        } else {
            all.mend("lateness", "RV0320", message, help);
        }
    }
    if let Peers::Daemon { latest_us, .. } = facts.peers
        && pulse.real_time
        && latest_us > fits.survives_us
    {
        let message = format!("the daemon woke {} late once since it started", millis(latest_us));
        all.note(
            "lateness",
            message,
            "the log of that time names the cause; such a stall causes a failover",
        );
    }
    if let Some(modes) = &facts.preemption
        && (modes.contains("(none)") || modes.contains("(voluntary)"))
    {
        let message = format!(
            "this host has one CPU, and its kernel does not preempt system calls: one of more than {}, such as \
             loading a very large ruleset, can cause a needless failover",
            millis(fits.survives_us)
        );
        let help = "if that happens here, boot with `preempt=full`";
        all.note("lateness", message, help);
    }
}

/// The rates of two clocks may differ by 1 % (docs/internals/protocol.md). By default chrony slews
/// by up to 8.3 %.
const RATES_AGREE_PPM: i64 = 10_000;

/// 2020-01-01. A clock before that date was never set.
const NEVER_SET: u64 = 1_577_836_800;

fn clock(all: &mut Findings, facts: &Facts) {
    let clock = &facts.clock;
    if clock.realtime < NEVER_SET {
        let message = "the wall clock is years behind: a node without a state could come back under an old identity";
        all.mend(
            "clock",
            "RV0323",
            message,
            "set it, and let NTP keep it; nothing else depends on the time of day",
        );
        return;
    }
    if clock.stepped_ms != 0 {
        let message =
            format!("the wall clock was set by {} ms during the measurement", clock.stepped_ms);
        all.note(
            "clock",
            message,
            "one step is harmless; if it recurs, check the time synchronisation",
        );
    }
    let help = "set `maxslewrate 5000` in chrony.conf, and restart chronyd";
    if clock.slew_ppm.abs() > RATES_AGREE_PPM {
        let how = if clock.slew_ppm > 0 { "faster" } else { "slower" };
        let percent = clock.slew_ppm.abs() as f64 / 10_000.0;
        let message = format!(
            "the clocks run {percent:.1} % {how} while their time is corrected; safe failover allows 1 %"
        );
        all.mend("clock", "RV0330", message, help);
    } else if facts.unlimited_chrony {
        let message =
            "chrony may change the speed of the clocks by up to 8.3 %; safe failover allows 1 %";
        all.note("clock", message, help);
    }
    match &clock.synchronised {
        Seen::So(true) => all.fine("clock", "the wall clock is synchronised"),
        Seen::So(false) => all.note(
            "clock",
            "the kernel reports no time synchronisation",
            "run systemd-timesyncd, or chrony with `maxslewrate 5000`: times in logs and on the status branch are this host's",
        ),
        Seen::Not(why) => all.unseen("clock", why.clone()),
    }
    if let Seen::So(source) = &clock.source
        && matches!(source.as_str(), "jiffies" | "refined-jiffies" | "pit")
    {
        let message = format!("the clock source `{source}` is coarse");
        all.note(
            "clock",
            message,
            "see /sys/devices/system/clocksource/clocksource0/available_clocksource",
        );
    }
}

fn interfaces(all: &mut Findings, interfaces: &[Interface]) {
    let usable = interfaces.iter().filter(|it| !it.subnets.is_empty());
    let several = usable.clone().count() > 1;
    let before = all.0.len();
    for one in usable.filter(|it| it.allowed) {
        interface(all, one, several);
    }
    if all.0.len() == before {
        let help = "a node needs an address of its own in the subnet of its VIPs; `allow.interfaces` may leave out the \
                    one that has it";
        all.mend(
            "interfaces",
            "RV0321",
            "no interface here can carry a VIP: none has an address",
            help,
        );
    }
    let answer = interfaces.iter().filter(|it| !it.allowed && it.up && it.arp_ignore == 0);
    let answer: Vec<&str> = answer.map(|it| it.name.as_str()).collect();
    if !answer.is_empty() {
        let message = format!(
            "`allow.interfaces` leaves out {}, where Linux answers ARP for the VIPs even if the daemon hangs",
            answer.join(", ")
        );
        all.mend("interfaces", "RV0328", message, "sysctl -w net.ipv4.conf.all.arp_ignore=1");
    }
}

/// Command for a setting that applies if either `all` or the interface has it. A dot in an
/// interface's name is written as a slash.
fn sysctl(key: &str, name: &str, value: u8) -> String {
    format!(
        "sysctl -w net.ipv4.conf.all.{key}={value} net.ipv4.conf.{}.{key}={value}",
        name.replace('.', "/")
    )
}

fn interface(all: &mut Findings, it: &Interface, several: bool) {
    let name = it.name.as_str();
    let before = all.0.len();
    if !(it.up && it.running) {
        let message =
            "it is down or without carrier: this node takes no VIP there until it is back";
        all.note(name, message, format!("ip link show {name}"));
    }
    if it.wireless {
        let help = "VIPs need Ethernet: an access point answers ARP for its stations and forwards no gratuitous one";
        all.note(name, "it is wireless", help);
    }
    if it.shared_mac {
        let help = "use macvlan or a bridge: neighbours would reach whoever shares the address";
        all.mend(name, "RV0325", "it is an ipvlan: it shares its parent's MAC address", help);
    }
    if !it.multicast {
        let help = format!("ip link set {name} multicast on");
        all.mend(
            name,
            "RV0325",
            "it takes no multicast: neighbour discovery of IPv6 VIPs does not reach it",
            help,
        );
    } else if it.filter == Some(false) {
        let help = "its driver does not take multicast addresses; IPv6 VIPs of `attach: loopback` and `none` get no neighbour solicitations";
        all.mend(
            name,
            "RV0325",
            "a multicast address that was joined is not in the device's filter",
            help,
        );
    } else if it.filter.is_none() {
        all.unseen(name, "whether the device takes multicast addresses (needs CAP_NET_RAW)");
    }
    if it.snooping {
        let message = "it is a bridge with multicast snooping: neighbour solicitations for IPv6 VIPs may be dropped";
        all.note(name, message, format!("ip link set {name} type bridge mcast_snooping 0"));
    }
    if it.merges_packets {
        let message = "large receive offload is on: merged packets of open connections cannot be passed on after a move";
        all.mend(name, "RV0332", message, format!("ethtool -K {name} lro off"));
    }
    if it.promiscuous {
        all.note(
            name,
            "it is promiscuous: every frame of the segment wakes this host",
            format!("ip link set {name} promisc off"),
        );
    }
    // A VIP on an interface meets the conditions of values 1 to 3. Values 4 to 7 mean nothing
    // (arp_ignore() in net/ipv4/arp.c).
    if it.arp_ignore == 8 {
        let message =
            format!("arp_ignore is {}: the kernel answers for no VIP there", it.arp_ignore);
        all.mend(name, "RV0322", message, sysctl("arp_ignore", name, 1));
    }
    if it.arp_filter && several {
        let message =
            "arp_filter is on: the kernel answers only where its route back to the requester leads";
        all.note(name, message, sysctl("arp_filter", name, 0));
    }
    if it.rp_filter == 1 && several {
        let message = "rp_filter is strict: packets for a VIP from clients whose route leads elsewhere are dropped";
        all.note(
            name,
            message,
            format!("sysctl -w net.ipv4.conf.{}.rp_filter=2", name.replace('.', "/")),
        );
    }
    if it.proxy_arp {
        let message = "proxy_arp is on: this host answers for addresses of others; for VIPs the fence keeps it silent";
        all.note(name, message, sysctl("proxy_arp", name, 0));
    }
    if it.ipv6_disabled {
        all.note(
            name,
            "IPv6 is switched off: this node is not eligible for IPv6 VIPs there",
            HostCode::Ipv6Disabled.help(),
        );
    }
    if all.0.len() == before {
        let subnets: Vec<String> = it.subnets.iter().map(ToString::to_string).collect();
        all.fine(name, format!("it can carry VIPs of {}", subnets.join(", ")));
    }
    if !it.wanted {
        // No VIP belongs on this interface, so none is at risk.
        for finding in all.0[before..].iter_mut().filter(|finding| finding.state == State::Mend) {
            finding.state = State::Note;
            finding.code = None;
        }
    }
}

/// The remedy if a host lacks the address of its Node.
const GIVE_ADDRESS: &str = "change `spec.address` of the Node, or give the host its address back: fixed, or reserved in DHCP";

fn peers(all: &mut Findings, facts: &Facts) {
    if let Peers::Unknown(why) = &facts.peers {
        all.unseen("peers", format!("how long peers take: {why}"));
    }
    let mut silent = if let Peers::Daemon { silent, .. } = &facts.peers {
        silent.clone()
    } else {
        BTreeMap::new()
    };
    silent.retain(|node, _| !facts.displaced.contains_key(node));
    for (node, silence) in &silent {
        let (what, help) = match silence {
            Silence::Absent => (
                "no datagram arrives from it",
                "start it, or open the gossip port (UDP) in both firewalls",
            ),
            Silence::Refused => (
                "this node refuses its datagrams",
                "compare the gossip key, whose id `rendezvip reload` prints, and the cluster's name",
            ),
            Silence::Deaf => ("its datagrams arrive", "open the gossip port (UDP) in its firewall"),
        };
        all.mend("peers", "RV0324", format!("{node} answers no heartbeat, and {what}"), help);
    }
    for (trip, by_heartbeats) in
        facts.peers.round_trips().filter(|(trip, _)| !silent.contains_key(&trip.node))
    {
        let how = if by_heartbeats { "heartbeats" } else { "echo requests" };
        if let Some(note) = facts.displaced.get(&trip.node)
            && trip.samples == 0
        {
            let note = note.trim_start_matches(MissingAddress::CODE).trim_start_matches(": ");
            all.mend("peers", MissingAddress::CODE, format!("{}: {note}", trip.node), GIVE_ADDRESS);
            continue;
        }
        if trip.samples == 0 {
            let message = format!("{} answered none of {} {how}", trip.node, trip.lost);
            if by_heartbeats {
                all.mend(
                    "peers",
                    "RV0324",
                    message,
                    "does it run? is UDP open both ways, and the key the same?",
                );
            } else {
                all.note("peers", message, "it may be off, or answer no ping; heartbeats use UDP");
            }
            continue;
        }
        let message = format!(
            "{}: round trip {} ({} for 99 of 100), jitter {}, {} of {} {how} lost",
            trip.node,
            millis(trip.p50),
            millis(trip.p99),
            millis(trip.jitter),
            trip.lost,
            trip.samples + trip.lost
        );
        // The protocol copes with a loss of 5 % (faults.md).
        if trip.lost * 20 > trip.samples + trip.lost {
            all.mend(
                "peers",
                "RV0324",
                message,
                "more than 5 % are lost: look at the link, the switch, the host's load",
            );
        } else {
            all.fine("peers", message);
        }
    }
}

/// `closed`: the user of the service and the reason, if it cannot read the file.
fn file(all: &mut Findings, file: &KeptFile, closed: Option<(&str, &str)>) {
    let KeptFile { field, path, secret, mode } = file;
    let code = match *field {
        "gossip.keyFile" => "RV0708",
        "source.git.webhook.secretFile" => "RV0615",
        _ => "RV0326",
    };
    match (mode, closed) {
        (Mode::Unseen, _) => {
            all.unseen("file", format!("{path} ({field}): you may not look at it"))
        }
        (Mode::Missing(why), _) => {
            let help =
                "the daemon cannot follow its source without it; docs/node.md says what it is for";
            all.mend("file", code, format!("{path} ({field}): {why}"), help);
        }
        (Mode::Refused(refusal), _) => all.refused("file", refusal),
        (Mode::Is(_), Some((user, reason))) => {
            let message = format!(
                "{path} ({field}) cannot be read by {user}, whom the daemon runs as: {reason}"
            );
            all.mend("file", code, message, format!("chown {user}: {path}"));
        }
        // A group may have access so that the daemon can read the file. If that is not allowed, the
        // daemon itself refuses the file.
        (Mode::Is(mode), None) if *secret && mode & 0o007 != 0 => {
            let message = format!(
                "{path} ({field}) can be read by others (mode {mode:04o}), so replace it if somebody may have read it"
            );
            all.mend("file", code, message, format!("chmod o= {path}"));
        }
        (Mode::Is(mode), None) => all.fine("file", format!("{path} ({field}), mode {mode:04o}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn git_lines(fetch: Result<(), Refusal>, push: Result<(), Refusal>) -> Vec<String> {
        let mut all = Findings(Vec::new());
        git_servers(&mut all, &[("URL".to_owned(), fetch), ("URL".to_owned(), push)]);
        all.0.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn one_repository_gets_no_line_twice() {
        let refused =
            || Err(Refusal { code: String::new(), message: "refused".to_owned(), help: None });
        let may_fetch = "URL answers, and lets this node fetch";
        assert_eq!(
            git_lines(Ok(()), Ok(())),
            [may_fetch, "URL answers, and gives this node write access"]
        );
        assert_eq!(git_lines(Ok(()), refused()), [may_fetch, "refused"]);
        assert_eq!(git_lines(refused(), refused()), ["refused"]);
    }
}
