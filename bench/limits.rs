//! The limits that the README states: the most VIPs, the most checks, many nodes.
//!
//! In: sizes. Out: rows for a cold start and for a fault. Not here: the options (`scale`), the page
//! (`report`).

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::frame::Form;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use socket2::{Domain, Socket, Type};

use crate::lab::step;
use crate::report::{CHECKS, MANY_NODES, MOST_VIPS, REFERENCE};
use crate::results::{Book, Row};
use crate::{MANY, NODES, add, all_claimed, family, micros, ran, resident};

/// Time after the last announcement that counts as part of the cold start: the daemons still write
/// their status.
const AFTERMATH: Duration = Duration::from_secs(3);

/// The heartbeat of `vips`, as `validate` advises, and of `nodes`, whose daemons share the CPUs of
/// one machine.
const SLOW: Duration = Duration::from_secs(1);

/// The `announce.rate` of `vips`. With the default, a third of the most VIPs takes 2.2 s.
pub(crate) const RATE: usize = 50_000;

/// The port of the service that pools check.
const PORT: u16 = 8080;

/// The sizes of the clusters.
pub(crate) struct Sizes {
    /// VIPs of `vips`.
    pub vips: usize,
    /// Pools of `checks`.
    pub pools: usize,
    /// Nodes of `nodes`.
    pub nodes: usize,
    /// The heartbeat, in place of each part's own.
    pub heartbeat: Option<Duration>,
    /// `announce.rate` of `vips`.
    pub rate: usize,
}

impl Sizes {
    fn layout(&self) -> Layout {
        Layout { heartbeat: self.heartbeat, ..Layout::default() }
    }
}

/// The lab's own /16 has no room for the most VIPs.
fn vip(number: usize) -> IpAddr {
    Ipv4Addr::from_bits(
        Ipv4Addr::new(10, 100, 0, 0).to_bits() + u32::try_from(number).unwrap_or_default(),
    )
    .into()
}

fn pool(name: &str, addresses: &str, more: &str) -> String {
    format!(
        "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\n\
         spec: {{activeActive: true, addresses: [{addresses}], interfaces: [eth0], attach: none, failback: manual{more}}}\n"
    )
}

/// A cluster, and a host that listens to its announcements.
struct Trial {
    cluster: Cluster,
    bystander: Bystander,
    names: Vec<String>,
    vips: BTreeSet<IpAddr>,
    row: Row,
}

impl Trial {
    /// A cluster with these pools. No daemon runs yet.
    fn new(names: &[&str], layout: Layout, pools: String, row: Row) -> Result<Self, LabError> {
        let cluster = Cluster::new(names, layout)?;
        for name in names {
            let text = step("read a node configuration", fs::read_to_string(cluster.config(name)))?;
            step(
                "allow the VIPs",
                fs::write(cluster.config(name), text.replace("10.99.0.0/16", "10.100.0.0/16")),
            )?;
        }
        let mut files = cluster.base_manifests();
        files.push(("pools.yaml".to_owned(), pools));
        cluster.repository.push(
            "The VIPs",
            &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>(),
        )?;
        let bystander = Bystander::start(
            cluster.segment.bystander(),
            "eth0",
            cluster.segment.bystander_addresses(),
        )?;
        let vips = (0..row.vips).map(vip).collect();
        bystander.pause(true);
        bystander.watch(&vips);
        Ok(Self {
            cluster,
            bystander,
            names: names.iter().map(ToString::to_string).collect(),
            vips,
            row,
        })
    }

    /// Starts all nodes, then strikes one of them. Measures until each VIP is announced, and until
    /// those of that node are again.
    fn run(
        mut self,
        book: &mut Book,
        strike: impl FnOnce(&Cluster, &str) -> std::io::Result<()>,
    ) -> Result<(), LabError> {
        let start = now();
        self.names.iter().try_for_each(|name| self.cluster.start(name))?;
        let Some(last) = all_claimed(&self.bystander, &self.vips, start, None) else {
            return self.give_up(book);
        };
        thread::sleep(AFTERMATH);
        let daemons: Vec<u32> =
            self.names.iter().filter_map(|name| self.cluster.process(name)).collect();
        let cpu = daemons.iter().map(|daemon| ran(&family(*daemon))).max().unwrap_or_default();
        self.row = self.row.with("start_us", micros(last.since(start))).with("cpu_us", cpu / 1_000);

        let victim = &self.names[self.row.round % self.names.len()];
        let mac = self.cluster.segment.node(victim).seat().mac();
        let wanted = step("run `rendezvip plan`", self.cluster.wanted())?;
        let hit: BTreeSet<IpAddr> =
            wanted.into_iter().filter(|(_, owner)| *owner == mac).map(|(vip, _)| vip).collect();
        let witness = &self.names[(self.row.round + 1) % self.names.len()];
        let view =
            || self.cluster.status(witness).map(|status| status.view.map_or(0, |view| view.number));
        let before = step("read the status", view())?;
        let struck = now();
        step("strike", strike(&self.cluster, victim))?;
        let Some(last) = all_claimed(&self.bystander, &hit, struck, Some(mac)) else {
            return self.give_up(book);
        };
        // The bystander asks only for VIPs whose announcements it lacks.
        let claims = self.bystander.claims(start);
        let asked = claims.iter().filter(|seen| seen.claim.form == Form::Answer).count();
        self.row = self.row.with("asked", asked as u64);
        let views = step("read the status", view())? - before;
        let peak =
            daemons.iter().map(|daemon| resident(*daemon, "VmHWM:")).max().unwrap_or_default();
        let row =
            self.row.with("hit", hit.len() as u64).with("repair_us", micros(last.since(struck)));
        add(
            book,
            row.with("nodes", self.names.len() as u64).with("views", views).with("peak_kib", peak),
        )
    }

    fn give_up(self, book: &mut Book) -> Result<(), LabError> {
        self.names
            .iter()
            .take(NODES.len())
            .for_each(|name| eprintln!("-- {name}\n{}", self.cluster.log_tail(name)));
        add(book, self.row.with("never", 1))
    }
}

/// One pool of `vips` on these nodes, of which one dies.
fn death(book: &mut Book, names: &[&str], layout: Layout, row: Row) -> Result<(), LabError> {
    let pools = pool("web", &format!("{}-{}", vip(0), vip(row.vips - 1)), "");
    Trial::new(names, Layout { heartbeat: layout.heartbeat.or(Some(SLOW)), ..layout }, pools, row)?
        .run(book, |cluster, victim| cluster.segment.power_off(victim))
}

/// The most VIPs on three nodes, after ten thousand for comparison.
pub(crate) fn vips(book: &mut Book, sizes: &Sizes, round: usize) -> Result<(), LabError> {
    let layout =
        || Layout { agent: format!("announce: {{rate: {}/s}}\n", sizes.rate), ..sizes.layout() };
    death(book, &NODES, layout(), Row::new("rendezvip", REFERENCE, MANY, "IPv4", round))?;
    death(book, &NODES, layout(), Row::new("rendezvip", MOST_VIPS, sizes.vips, "IPv4", round))
}

/// Many nodes with ten VIPs each.
pub(crate) fn nodes(book: &mut Book, sizes: &Sizes, round: usize) -> Result<(), LabError> {
    let names: Vec<String> = (0..sizes.nodes).map(|number| format!("node-{number:03}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    death(
        book,
        &names,
        sizes.layout(),
        Row::new("rendezvip", MANY_NODES, sizes.nodes * 10, "IPv4", round),
    )
}

/// Pools with a VIP and a check each. All checks connect to one service, which then ends on one
/// node.
pub(crate) fn checks(book: &mut Book, sizes: &Sizes, round: usize) -> Result<(), LabError> {
    let mut pools = String::new();
    for number in 0..sizes.pools {
        let health =
            format!(", health: [{{tcp: \"127.0.{}.{}:{PORT}\"}}]", number / 250, number % 250 + 1);
        let _ =
            write!(pools, "{}", pool(&format!("pool-{number}"), &vip(number).to_string(), &health));
    }
    let trial = Trial::new(
        &NODES,
        sizes.layout(),
        pools,
        Row::new("rendezvip", CHECKS, sizes.pools, "IPv4", round),
    )?;
    let services = NODES.map(|name| trial.cluster.segment.node(name).host().run(listen));
    let services: Vec<Arc<Socket>> = step("start a service", services.into_iter().collect())?;
    for service in &services {
        let service = Arc::clone(service);
        thread::spawn(move || while service.accept().is_ok() {});
    }
    let victim = &services[round % NODES.len()];
    let result = trial.run(book, |_, _| victim.shutdown(Shutdown::Both));
    services.iter().for_each(|service| _ = service.shutdown(Shutdown::Both));
    result
}

/// A listener with the backlog of nginx.
fn listen() -> std::io::Result<Arc<Socket>> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).into())?;
    socket.listen(511)?;
    Ok(Arc::new(socket))
}
