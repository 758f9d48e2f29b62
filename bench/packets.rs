//! Measures what the nftables rules cost a packet, at rest and while an owner forwards.
//!
//! One thread holds both ends of each connection. The kernel carries a packet through all hosts
//! within the call that sends it, so the time of an exchange is CPU time. All cases take turns in
//! batches that are shorter than a time slice. The 10th percentile ignores the interrupted ones.

mod lab;

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Duration;

use rendezvip_lab::namespace::ROOT;
use rendezvip_lab::repository::Repository;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::segment::Segment;

use lab::step;

const USAGE: &str = "\
usage: packets BINARY...
  BINARY  an absolute path; `tests/support/released` provides earlier releases";

const VIPS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 99, 0, 100)),
    IpAddr::V6(Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0x100)),
];
const PORT: u16 = 7002;
const PATIENCE: Duration = Duration::from_secs(30);
/// The time in which the nodes report their connections, and write their final rules.
const SETTLE_TIME: Duration = Duration::from_secs(3);

const BATCHES: usize = 1_000;
const EXCHANGES_PER_BATCH: u32 = 10;
/// The batches use these in turn, because a socket's place in memory affects its speed.
const CONNECTIONS: usize = 5;

/// The connections of one case and one address family, with the time of each batch.
#[derive(Default)]
struct Series {
    connections: Vec<(TcpStream, TcpStream)>,
    times: Vec<Duration>,
}

impl Series {
    /// Connects to an address until the node with this index has accepted enough connections.
    fn open(segment: &Segment, address: IpAddr, node: usize) -> io::Result<Self> {
        let listener = segment.nodes()[node].host().run(|| TcpListener::bind(("::", PORT)))?;
        listener.set_nonblocking(true)?;
        let deadline = now() + PATIENCE;
        let mut series = Self::default();
        while series.connections.len() < CONNECTIONS {
            if now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let client = segment.client().run(move || {
                TcpStream::connect_timeout(&(address, PORT).into(), Duration::from_millis(200))
            });
            thread::sleep(Duration::from_millis(5));
            if let (Ok(client), Ok((server, _))) = (client, listener.accept()) {
                client.set_read_timeout(Some(PATIENCE))?;
                server.set_read_timeout(Some(PATIENCE))?;
                series.connections.push((client, server));
            }
        }
        Ok(series)
    }

    fn run_batch(&mut self) -> io::Result<()> {
        let (client, server) = &mut self.connections[self.times.len() % CONNECTIONS];
        // The other cases have used the CPU's caches since the last batch.
        exchange(client, server, 2)?;
        let start = now();
        exchange(client, server, EXCHANGES_PER_BATCH)?;
        self.times.push(now().since(start));
        Ok(())
    }

    fn nanoseconds_per_packet(&self) -> u128 {
        let mut times = self.times.clone();
        times.sort_unstable();
        (times[times.len() / 10] / (2 * EXCHANGES_PER_BATCH)).as_nanos()
    }
}

fn exchange(client: &mut TcpStream, server: &mut TcpStream, count: u32) -> io::Result<()> {
    let mut message = [0; 100];
    for _ in 0..count {
        client.write_all(&message)?;
        server.read_exact(&mut message)?;
        server.write_all(&message)?;
        client.read_exact(&mut message)?;
    }
    Ok(())
}

struct Case {
    name: &'static str,
    families: [Series; 2],
}

impl Case {
    fn open(
        name: &'static str,
        segment: &Segment,
        addresses: [IpAddr; 2],
        node: usize,
    ) -> Result<Self, LabError> {
        let [v4, v6] = addresses.map(|address| {
            step(&format!("connect for \"{name}\""), Series::open(segment, address, node))
        });
        Ok(Self { name, families: [v4?, v6?] })
    }
}

/// The cases of one binary.
struct Column {
    version: String,
    cases: Vec<Case>,
    _plain: Segment,
    _clusters: [Cluster; 3],
}

impl Column {
    fn open(number: usize, binary: &Path) -> Result<Self, LabError> {
        let plain = Segment::new(&[&format!("plain-{number}")], false)?;
        let resting = start_pair(&format!("resting-{number}"), binary, "none")?;
        let drained = start_pair(&format!("drained-{number}"), binary, "none")?;
        let spread = start_pair(&format!("spread-{number}"), binary, "flows")?;
        let seat = plain.nodes()[0].seat();
        let own = [seat.v4().into(), seat.v6().into()];
        let mut cases = vec![
            Case::open("A plain address, without rendezvip", &plain, own, 0)?,
            Case::open("A VIP at rest", &resting.segment, VIPS, 0)?,
            Case::open("After a drain, forwarded to the old node", &drained.segment, VIPS, 0)?,
        ];
        step("drain a node", drained.tell(drained.segment.nodes()[0].name(), &["drain"]))?;
        thread::sleep(SETTLE_TIME);
        cases.extend([
            Case::open("After a drain, served by the new owner", &drained.segment, VIPS, 1)?,
            Case::open("`spread`, forwarded to another node", &spread.segment, VIPS, 1)?,
            Case::open("`spread`, served by the owner", &spread.segment, VIPS, 0)?,
        ]);
        let output = step("read the version", Command::new(binary).arg("--version").output())?;
        let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(Self { version, cases, _plain: plain, _clusters: [resting, drained, spread] })
    }
}

/// Starts two nodes on their own segment. The first will own the VIPs.
fn start_pair(name: &str, binary: &Path, spread: &str) -> Result<Cluster, LabError> {
    let [first, second] = ["a", "b"].map(|letter| format!("{name}-{letter}"));
    let repository = Repository::new(&Path::new(ROOT).join(name))?;
    let heartbeat = Some(Duration::from_millis(500));
    let layout = Layout { heartbeat, directory: true, ..Layout::default() };
    let mut cluster = Cluster::following(repository, &[&first, &second], layout)?;
    let [v4, v6] = VIPS;
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  \
         handover: {{linger: 10h}}\n  addresses: [{v4}, \"{v6}\"]\n  prefer: [{first}]\n  spread: {spread}\n  \
         failback: {{after: 1s}}\n"
    );
    let base = cluster.base_manifests();
    let mut files = vec![("pools/web.yaml", pool.as_str())];
    files.extend(base.iter().map(|(path, text)| (path.as_str(), text.as_str())));
    cluster.repository.push("Nodes and a pool", &files)?;
    for node in [&first, &second] {
        cluster.install(node, binary);
        cluster.start(node)?;
    }
    Ok(cluster)
}

fn print_table(columns: &[Column]) {
    let versions: Vec<&str> = columns.iter().map(|column| column.version.as_str()).collect();
    println!("| ns for a packet: IPv4, IPv6 | {} |", versions.join(" | "));
    println!("| --- |{}", " --- |".repeat(columns.len()));
    for (row, case) in columns[0].cases.iter().enumerate() {
        print!("| {} |", case.name);
        for column in columns {
            let [v4, v6] =
                column.cases[row].families.each_ref().map(Series::nanoseconds_per_packet);
            print!(" {v4}, {v6} |");
        }
        println!();
    }
}

fn bench(binaries: Vec<PathBuf>) -> Result<(), LabError> {
    let mut columns = Vec::new();
    for (number, binary) in binaries.into_iter().enumerate() {
        columns.push(Column::open(number, &binary)?);
    }
    for _ in 0..BATCHES {
        for case in columns.iter_mut().flat_map(|column| &mut column.cases) {
            step(case.name, case.families.iter_mut().try_for_each(Series::run_batch))?;
        }
    }
    print_table(&columns);
    Ok(())
}

fn binaries(words: &[String]) -> Result<Vec<PathBuf>, String> {
    if words.is_empty() {
        return Err("name at least one binary".to_owned());
    }
    Ok(words.iter().map(PathBuf::from).collect())
}

fn main() -> ExitCode {
    lab::main(USAGE, binaries, bench)
}
