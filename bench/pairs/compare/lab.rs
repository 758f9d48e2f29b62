//! A running lab of the comparison: all services on one owner, and the hosts that answer for them.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use super::hooks;
use super::rules::rows::{Hosts, Service};
use super::server::Server;
use super::settings::{Settings, vip};
use crate::Fallible;
use crate::site::{SETUP, Site};
use rendezvip_lab::frame::Form;
use rendezvip_lab::link::Mac;
use rendezvip_stage::cluster::Layout;
use rendezvip_types::time::Instant;

/// The interval between the bystander's ARP requests for each VIP.
const ARP_INTERVAL: Duration = Duration::from_millis(50);
/// For ten seconds after it has joined, a node is only a spare, and the failover time is longer.
/// [`Site::start`] has waited for two of them.
const WARM_UP: Duration = Duration::from_secs(9);

/// Begins the error of a lab in which a VIP left its host before the event. After a late start
/// or a long stall, a VIP without failback rightly stays away.
pub(super) const MISPLACED: &str = "the preferred host lacks a VIP";

pub(super) struct Lab {
    pub site: Site,
    pub settings: Settings,
    servers: Vec<Server>,
}

impl Lab {
    /// Creates the hosts and their services. No daemon runs yet.
    pub(super) fn new(settings: Settings, has_keepalived: bool) -> Fallible<Self> {
        let layout = Layout {
            gossip_network: matches!(settings.hosts, Hosts::Management | Hosts::NoFailback),
            agent: hooks::install()?,
            ..Layout::default()
        };
        let mut site = Site::new(&settings.by_address(), layout)?;
        if has_keepalived {
            for name in &settings.order {
                site.install_keepalived(name, settings.keepalived_conf(&settings.services));
            }
        } else {
            site.push_manifests(settings.manifests(&site)?)?;
        }
        let nodes = site.stage.cluster.segment.nodes();
        let servers = nodes.iter().map(Server::start).collect::<Result<_, _>>()?;
        site.stage.bystander.pace(ARP_INTERVAL);
        site.stage.bystander.watch(&settings.services.iter().copied().map(vip).collect());
        Ok(Self { site, settings, servers })
    }

    /// Returns once the preferred host serves all VIPs, and the others stand by.
    pub(super) fn start(&mut self) -> Fallible<()> {
        self.site.start(&self.settings.order, self.settings.hosts == Hosts::TieBreaker)?;
        if !self.site.has_keepalived() {
            sleep(WARM_UP);
            // A late start counts as a return, which would delay the next failback for minutes.
            self.site.stage.resume_all(SETUP)?;
        }
        if !self.wait_for_preferred_host(&self.settings.services, WARM_UP) {
            return Err(format!("{MISPLACED}\n{}", self.logs()?).into());
        }
        Ok(())
    }

    pub(super) fn preferred(&self) -> &'static str {
        self.settings.order[0]
    }

    /// Returns whether the preferred host answers for these services within the limit.
    pub(super) fn wait_for_preferred_host(&self, services: &[Service], limit: Duration) -> bool {
        let home = self.site.stage.mac(self.preferred());
        let owners = self.site.stage.bystander.wait(limit, |owners| {
            services.iter().all(|&service| owners.get(&vip(service)) == Some(&home))
        });
        owners.is_some()
    }

    pub(super) fn boot(&mut self, name: &'static str) -> Fallible<()> {
        self.site.power_on(name)?;
        self.servers.push(Server::start(self.site.stage.cluster.segment.node(name))?);
        self.site.start_daemon(name)
    }

    pub(super) fn publish(&self) {
        self.servers.iter().for_each(Server::publish);
    }

    /// The times at which two hosts answered the same ARP request for a VIP.
    pub(super) fn double_replies(&self, vip: IpAddr, since: Instant) -> BTreeSet<Instant> {
        let doubles = self.site.stage.bystander.doubles(since);
        doubles.iter().filter(|double| double.vip == vip).map(|double| double.at).collect()
    }

    /// The successive sole owners of a VIP, beginning with the preferred host.
    pub(super) fn owners(&self, vip: IpAddr, since: Instant) -> Vec<Mac> {
        let claims = self.site.stage.bystander.claims(since);
        let doubles = self.double_replies(vip, since);
        let mut owners = vec![self.site.stage.mac(self.preferred())];
        for seen in claims {
            let is_double = doubles.range(seen.at.before(ARP_INTERVAL)..=seen.at).next().is_some();
            if seen.claim.address == vip && seen.claim.form == Form::Answer && !is_double {
                owners.push(seen.claim.mac);
            }
        }
        owners.dedup();
        owners
    }

    /// The calls of the hooks, and the whole log of each daemon.
    pub(super) fn logs(&self) -> Fallible<String> {
        let mut text = format!("--- hooks\n{}", hooks::log()?);
        for name in &self.settings.order {
            let log = fs::read_to_string(self.site.stage.cluster.log(name))?;
            text += &format!("--- {name}\n{log}");
        }
        Ok(text)
    }
}
