//! Two gateways on one segment, with conntrackd as in the recipe (`examples/router-pair`).
//!
//! In: a segment. Out: the packet filter of two of its hosts, a conntrackd on each, and the
//! commands that follow their VIPs. Not here: who has the VIPs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::routers::read;
use super::segment::Segment;
use rendezvip_lab::namespace::ROOT;

/// Each host, its peer, and the ports to which it translates.
const PAIR: [(&str, &str, &str); 2] =
    [("edge-a", "edge-b", "10000-39999"), ("edge-b", "edge-a", "40000-65535")];

/// The manifest of the gateways' pool.
pub const POOL: &str = include_str!("gateways/pool.yaml");

/// The path and the manifest of the third node, which only votes, as in the recipe. It has no
/// conntrackd, so all flows would end if it took the VIPs from an unsteady gateway.
pub const WITNESS: (&str, &str) = ("nodes/edge-c.yaml", include_str!("gateways/witness.yaml"));

/// Writes a script for the arrival of the VIPs, and one for their departure. They have the commands
/// that systemd runs then.
pub fn scripts(conntrackd: &Path) -> io::Result<[PathBuf; 2]> {
    let unit = read("hosts/router-connections.service")?;
    Ok([script(&unit, "ExecStart", conntrackd)?, script(&unit, "ExecStop", conntrackd)?])
}

/// Writes a script with the commands that a systemd unit lists under `key`.
fn script(unit: &str, key: &str, conntrackd: &Path) -> io::Result<PathBuf> {
    let own = format!("{} -C {ROOT}/$(hostname).conf", conntrackd.display());
    let commands = unit.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let commands: Vec<String> =
        commands.map(|line| line.replace("/usr/sbin/conntrackd", &own)).collect();
    let path = Path::new(ROOT).join(key);
    fs::write(
        &path,
        format!("#!/bin/sh\nexec >>{ROOT}/$(hostname).log 2>&1\n{}\n", commands.join("\n")),
    )?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

/// Sets the packet filter of both hosts, and starts conntrackd if there is one.
pub fn start(segment: &Segment, nft: &Path, conntrackd: Option<&Path>) -> io::Result<()> {
    for (name, peer, ports) in PAIR {
        let host = segment.node(name).host();
        let file = |kind: &str| Path::new(ROOT).join(name).with_extension(kind);
        fs::write(file("nft"), include_str!("gateways/gateway.nft").replace("10000-39999", ports))?;
        let mut load = Command::new(nft);
        load.arg("-f").arg(file("nft"));
        let loaded = host.output(load)?;
        if !loaded.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&loaded.stderr).into_owned()));
        }
        let Some(conntrackd) = conntrackd else { continue };
        let [own, other] = [name, peer].map(|name| segment.node(name).seat().v4());
        let config = read("hosts/conntrackd.conf")?
            .replace(
                "IPv4_address 10.99.0.10\n\t\tIPv4_D",
                &format!("IPv4_address {own}\n\t\tIPv4_D"),
            )
            .replace("Address 10.99.0.11", &format!("Address {other}"))
            .replace("/run/conntrackd", &format!("{ROOT}/{name}"))
            .replace("Syslog on", "Syslog off");
        fs::write(file("conf"), config)?;
        // An earlier host of this name lost power.
        let _ = fs::remove_file(file("lock"));
        let log = File::create(file("log"))?;
        let mut command = Command::new(conntrackd);
        command
            .arg("-C")
            .arg(file("conf"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        host.spawn(command)?;
    }
    Ok(())
}
