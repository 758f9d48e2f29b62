//! The script of `rendezvip lab --simulated`: real engines and real git on simulated hosts. A pool
//! is committed, a host dies and returns, one is drained, and a bad commit is refused.

mod agent;
mod client;
mod site;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

use super::interrupts::Interrupts;
use super::link::mac_text;
use super::narrator::{Narrator, span};
use super::owners::{self, Owners};
use super::rehearsal::manifests::{API, BAD, FIRST_COMMIT, Input, NODES, example_node, file};
use super::testbed::Hosts as _;
use super::testbed::layout::Layout;
use super::{LabError, kept};
use client::Experience;
use rendezvip_manifest::SourceFile;
use rendezvip_types::digest::Digest;
pub(crate) use site::Site;

/// The simulated time for each event. The rate limit of the status branch allows a commit in it.
const EVENT: Duration = Duration::from_secs(15);

/// The longest outage that the VIPs of a dead host may have, as in the real lab.
const FAILOVER: Duration = Duration::from_millis(300);

/// Says what a simulated lab can show.
pub(crate) const SCOPE: &str = "Simulated: the hosts, their network, a client and the clock. The \
    times are not measurements.\nReal: the nodes' decisions, the bytes of their ARP and IPv6 \
    announcements, and the git repository.\n";

/// Runs the script; true when every promise was kept. `real_lab` tells the reader how to get real
/// packets, and `keep` is an empty directory for the repository.
pub fn tell(
    mut narrator: Narrator<'_>,
    real_lab: &str,
    keep: Option<&Path>,
) -> Result<bool, LabError> {
    narrator.write(&format!(
        "A simulated lab: three nodes keep the virtual IP addresses (VIPs) declared in git reachable.\n\
         {SCOPE}{real_lab}\n"
    ))?;
    let interrupts = Interrupts::hold()?;
    let root = temporary_directory()?;
    let manifests = Input::Example.read_again()?;
    let layout = Layout::of(&manifests.runnable()?, &Layout::default());
    let repository = Input::Example.repository(root.path(), &manifests)?;
    let mut script = Script {
        narrator,
        site: Site::new(root.path(), repository, layout, &interrupts),
        files: manifests.listing.files,
        vips: Vec::new(),
        absent: None,
        owners: Owners::new(),
    };
    for act in [
        Script::forms,
        Script::commits_a_pool,
        Script::loses_a_host,
        Script::drains,
        Script::refuses_a_bad_commit,
    ] {
        act(&mut script)?;
        // Later acts would only repeat the finding.
        if script.narrator.broken() > 0 {
            break;
        }
    }
    let has_passed = script.narrator.end(script.site.repository(), &[])?;
    if let Some(directory) = keep {
        kept::save(script.site.repository(), directory)?;
    }
    Ok(has_passed)
}

pub(crate) fn temporary_directory() -> Result<tempfile::TempDir, LabError> {
    crate::repository::private_directory(&std::env::temp_dir())
}

struct Script<'n, 's> {
    narrator: Narrator<'n>,
    site: Site<'s>,
    /// The manifests of the latest commit.
    files: Vec<SourceFile>,
    /// The VIPs that must be served.
    vips: Vec<IpAddr>,
    /// The node that must have no VIP.
    absent: Option<&'static str>,
    /// The owners after the previous event.
    owners: Owners,
}

impl Script<'_, '_> {
    fn forms(&mut self) -> Result<(), LabError> {
        self.narrator.open("The nodes start, and read pools/web.yaml from git")?;
        self.site.replace(FIRST_COMMIT, &self.files)?;
        for name in NODES {
            self.site.boot(name)?;
        }
        self.vips.extend((100..=105).map(|last| IpAddr::from([10, 99, 0, last])));
        self.vips.push(Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0x100).into());
        self.watch("", None).map(drop)
    }

    fn commits_a_pool(&mut self) -> Result<(), LabError> {
        self.narrator.open("A commit adds pools/api.yaml")?;
        self.push("Add pool api", file("pools/api.yaml", API))?;
        self.vips.extend((110..=112).map(|last| IpAddr::from([10, 99, 0, last])));
        self.watch("", None).map(drop)
    }

    fn loses_a_host(&mut self) -> Result<(), LabError> {
        let name = NODES[0];
        self.narrator.open(&format!("{name} loses power"))?;
        self.site.power_off(name)?;
        self.absent = Some(name);
        let experience = self.watch("", Some(name))?;
        self.show_announcements(&experience)?;

        self.site.boot(name)?;
        self.absent = None;
        self.watch("The host boots: ", None).map(drop)
    }

    fn drains(&mut self) -> Result<(), LabError> {
        let node = 1;
        let name = NODES[node];
        self.narrator.open(&format!("A commit drains {name} for maintenance"))?;
        self.push(&format!("Drain {name}"), example_node(node, "  cordon: true\n"))?;
        self.absent = Some(name);
        self.watch("", None)?;

        self.push(&format!("Resume {name}"), example_node(node, ""))?;
        self.absent = None;
        self.watch("The commit is reverted: ", None).map(drop)
    }

    fn refuses_a_bad_commit(&mut self) -> Result<(), LabError> {
        self.narrator.open("A bad commit declares the nodes' own addresses as VIPs")?;
        self.push("Add pool bad", file("pools/bad.yaml", BAD))?;
        self.watch("The nodes fetch it: ", None)?;
        if let Some(refusal) = self.site.refusal(0) {
            self.narrator.quote(NODES[0], &refusal)?;
        }
        for (node, name) in NODES.iter().enumerate() {
            let result = match self.site.refusal(node) {
                Some(refusal) if refusal.contains("pools/bad.yaml:") => Ok(()),
                other => Err(other.unwrap_or_else(|| "no refusal".to_owned())),
            };
            self.narrator
                .check(&format!("{name} refuses the commit, and names the place"), result)?;
        }

        self.files.pop();
        self.site.replace("Remove pool bad", &self.files)?;
        self.watch("The commit is reverted: ", None).map(drop)
    }

    /// Commits a new or changed file, which becomes the last of the files.
    fn push(&mut self, message: &str, changed: SourceFile) -> Result<(), LabError> {
        self.files.retain(|file| file.path != changed.path);
        self.files.push(changed);
        self.site.replace(message, &self.files)
    }

    /// Lets an event take its course, reports it and checks its promises. Only the VIPs of a `dead`
    /// host may have an outage.
    fn watch(&mut self, cause: &str, dead: Option<&str>) -> Result<Experience, LabError> {
        self.site.wait(EVENT)?;
        let before = std::mem::replace(&mut self.owners, self.site.owners());
        let experience = self.site.take_experience();
        let noticed = match experience.outages.values().max() {
            Some(longest) => {
                format!(" The client's longest outage was {} (simulated).", span(*longest))
            }
            None if before.is_empty() => String::new(),
            None => " The client saw no outage.".to_owned(),
        };
        self.narrator
            .line(&format!("{cause}{}.{noticed}", owners::moves(&before, &self.owners)))?;

        let placement = owners::compare(&self.owners, &self.planned());
        self.narrator
            .check("announcements lead the client to each VIP's planned node", placement)?;
        let struck = before.keys().filter(|vip| Some(before[vip].as_str()) == dead).collect();
        self.promise_outages(&experience, &struck)?;
        let findings = self.site.take_findings();
        let verdict = if findings.is_empty() { Ok(()) } else { Err(format!("{findings:?}")) };
        self.narrator.check("no split brain, and no other finding of the simulator", verdict)?;
        let status = owners::check_status(self.site.repository(), &self.owners);
        self.narrator.check("the event is in git, with the owners that the client sees", status)?;
        Ok(experience)
    }

    fn promise_outages(
        &mut self,
        experience: &Experience,
        struck: &BTreeSet<&IpAddr>,
    ) -> Result<(), LabError> {
        let what = if struck.is_empty() {
            "no VIP has an outage".to_owned()
        } else {
            format!("only the dead host's VIPs have an outage, of at most {}", span(FAILOVER))
        };
        let mut outages = experience.outages.iter();
        let result =
            match outages.find(|(vip, outage)| !struck.contains(vip) || **outage > FAILOVER) {
                Some((vip, outage)) => Err(format!("{vip} did not reply for {}", span(*outage))),
                None => Ok(()),
            };
        self.narrator.check(&what, result)
    }

    /// The owners by the documented rule: the node with the lowest SHA-256 of `NODE#VIP`. Asking the
    /// nodes' own placement would hide its mistakes.
    fn planned(&self) -> Owners {
        let mut planned = Owners::new();
        for vip in &self.vips {
            let nodes = NODES.into_iter().filter(|name| Some(*name) != self.absent);
            if let Some(first) =
                nodes.min_by_key(|name| Digest::of(format!("{name}#{vip}").as_bytes()))
            {
                planned.insert(*vip, first.to_owned());
            }
        }
        planned
    }

    /// Shows one announcement of each address family that has changed the client's cache.
    fn show_announcements(&mut self, experience: &Experience) -> Result<(), LabError> {
        for (protocol, is_ipv4) in [("ARP", true), ("neighbour discovery", false)] {
            if let Some((vip, mac)) =
                experience.learned.iter().find(|(vip, _)| vip.is_ipv4() == is_ipv4)
            {
                let mac = mac_text(*mac);
                let node = &self.owners[vip];
                self.narrator.line(&format!(
                    "The client learns by {protocol} that {vip} is at {mac} ({node})."
                ))?;
            }
        }
        Ok(())
    }
}
