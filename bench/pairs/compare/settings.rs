//! The configuration of a lab: keepalived's defaults, or the files that the lab's own build writes
//! with `init` and `import`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use super::hooks;
use super::rules::rows::{Hosts, Service};
use crate::Fallible;
use crate::site::{GATEWAY, Site};
use rendezvip_lab::namespace::{BINARY, ROOT};

/// `init` asks for the git server's public key. The lab's nodes use a local path instead.
const HOST_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJlFhj1lH8oDUyX7EpAip1kw+zUwuwMdTxIW/3m9xA2M";

pub(super) const fn vip(service: Service) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 99, 4, 1 + service as u8))
}

pub(super) struct Settings {
    pub hosts: Hosts,
    pub services: Vec<Service>,
    /// The hosts' names, the preferred one first.
    pub order: Vec<&'static str>,
}

impl Settings {
    /// Each round prefers another host, because some ties go by name.
    pub(super) fn new(hosts: Hosts, services: Vec<Service>, round: usize) -> Self {
        let mut order = vec!["edge-a", "edge-b"];
        if hosts == Hosts::Trio {
            order.push("edge-c");
        }
        let preferred = round % order.len();
        order.rotate_left(preferred);
        Self { hosts, services, order }
    }

    /// The hosts' names, the one with the lowest address first. In a tie, the import prefers the
    /// highest address.
    pub(super) fn by_address(&self) -> Vec<&'static str> {
        let mut names = self.order.clone();
        if self.hosts.is_tied() {
            names.reverse();
        }
        names
    }

    /// One file for all hosts.
    pub(super) fn keepalived_conf(&self, services: &[Service]) -> String {
        let mut text = "global_defs {\nscript_user root\n}\n".to_owned();
        for &service in services {
            let vip = vip(service);
            text += &format!("vrrp_instance {} {{\ninterface eth0\n", service.name());
            text += &format!("virtual_router_id {}\n", 51 + service as u8);
            let priorities = if self.hosts.is_tied() { [150; 3] } else { [150, 100, 50] };
            for (name, priority) in self.order.iter().zip(priorities) {
                text += &format!("@{name} priority {priority}\n");
            }
            if self.hosts == Hosts::EqualMasters {
                text += "state MASTER\n";
            } else if self.hosts == Hosts::EqualBackups {
                text += "state BACKUP\n";
            } else if !self.hosts.has_failback(service) {
                text += "nopreempt\n";
            }
            text += &format!("notify \"{} {vip}\"\n", hooks::script("notify"));
            text += &format!("virtual_ipaddress {{\n{vip}/16\n}}\n}}\n");
        }
        text
    }

    /// The cluster and its pools, as paths with their texts.
    pub(super) fn manifests(&self, site: &Site) -> Fallible<Vec<(String, String)>> {
        let nodes = site.stage.cluster.segment.nodes().iter();
        let nodes: Vec<_> = nodes.map(|it| format!("{}={}", it.name(), it.seat().v4())).collect();
        let nodes = nodes.join(",");
        let mut files = Vec::new();
        let mut cluster = None;
        for &service in &self.services {
            let path = format!("pools/{}.yaml", service.name());
            if service == Service::Imported {
                self.import(&nodes)?;
                files.push((path.clone(), read(service, &path)?));
            } else {
                self.init(service, &nodes)?;
                files.push((path.clone(), read(service, &path)? + &self.placement()));
                // The single-instance service is the last, and its cluster has the tie-breaker.
                cluster = Some(read(service, "cluster.yaml")?);
            }
        }
        if let Some(cluster) = cluster {
            files.push(("cluster.yaml".to_owned(), cluster));
        }
        Ok(files)
    }

    /// The only addition to the pools of `init`: keepalived's priorities and `nopreempt`.
    fn placement(&self) -> String {
        let failback = if self.hosts == Hosts::NoFailback { "  failback: manual\n" } else { "" };
        format!("  prefer: [{}]\n{failback}", self.order.join(", "))
    }

    fn init(&self, service: Service, nodes: &str) -> Fallible<()> {
        let name = service.name();
        let mut arguments = format!(
            "init {name} --{name} --pool {name} --vips {} --nodes {nodes} --cluster lab \
             --keys keys-{name} --forge none",
            vip(service)
        );
        if self.hosts == Hosts::TieBreaker {
            fs::write(Path::new(ROOT).join("known_hosts"), format!("{GATEWAY} {HOST_KEY}\n"))?;
            arguments += &format!(" --url ssh://git@{GATEWAY}/vips.git --known-hosts known_hosts");
        }
        rendezvip(&arguments)
    }

    fn import(&self, nodes: &str) -> Fallible<()> {
        let conf = self.keepalived_conf(&[Service::Imported]);
        fs::write(Path::new(ROOT).join("keepalived.conf"), conf)?;
        let directory = Service::Imported.name();
        rendezvip(&format!("import keepalived keepalived.conf --nodes {nodes} --out {directory}"))
    }
}

/// Reads a file that `init` or the import has written for a service.
fn read(service: Service, path: &str) -> Fallible<String> {
    let path = Path::new(ROOT).join(service.name()).join(path);
    Ok(fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?)
}

fn rendezvip(arguments: &str) -> Fallible<()> {
    let output = Command::new(BINARY).args(arguments.split(' ')).current_dir(ROOT).output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(format!("`rendezvip {arguments}` failed:\n{}", String::from_utf8_lossy(&text)).into())
}
