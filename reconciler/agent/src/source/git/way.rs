//! Finds the addresses through which git reaches its servers: the servers, proxies, jump hosts,
//! name servers and routers.
//!
//! In: the remotes, the host's settings of ssh and DNS. Out: a [`Way`]. Not here: what follows for
//! VIPs (`host::lifelines`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use git2::Repository;

use super::{home, program, progress, server_address};
use crate::host::addresses::lifelines::{Role, Way};
use crate::host::netlink::Netlink;
use rendezvip_manifest::agent_file::Remote;
use rendezvip_types::git_url::{GitUrl, Scheme};

/// Maximum duration of the search. The C library waits 5 s for each name server that is down
/// (resolv.conf(5)).
const LIMIT: Duration = Duration::from_secs(12);

/// Time for which a name server may stay silent, in each of two attempts.
const ANSWER: Duration = Duration::from_millis(500);

/// Maximum number of jump hosts that are followed: their settings may form a circle.
const MAX_JUMPS: usize = 8;

/// The name servers of the host, and those behind the stub of systemd-resolved.
const RESOLVERS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// A DNS query for the name servers of the root zone, without recursion (RFC 1035, section 4.1). A
/// refusal is an answer, too.
const QUERY: [u8; 17] = [0x72, 0x76, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];

/// An address, or `None` for a lookup that failed.
type Found = Option<(IpAddr, Role)>;

/// The way to these remotes.
pub(crate) fn find<'r>(
    repository: &Repository,
    remotes: impl IntoIterator<Item = &'r Remote>,
) -> Way {
    with_routers(look_up_all(repository, remotes))
}

/// The first hops to these remotes, and the name servers.
fn look_up_all<'r>(repository: &Repository, remotes: impl IntoIterator<Item = &'r Remote>) -> Way {
    let (sender, found) = channel();
    let mut way = Way { is_complete: true, ..Way::default() };
    for remote in remotes {
        let Some(hop) = first_hop(repository, remote) else {
            way.is_complete &= remote.git_url().local_path().is_some();
            continue;
        };
        // A lookup cannot be interrupted. Its thread ends with this process.
        let sender = sender.clone();
        std::thread::spawn(move || look_up(&hop, &sender));
    }
    drop(sender);
    let end = Instant::now() + LIMIT;
    loop {
        match found.recv_timeout(ANSWER) {
            Ok(Some((address, role))) => _ = way.addresses.entry(address).or_insert(role),
            Ok(None) => way.is_complete = false,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) if Instant::now() < end => progress::report_progress(),
            Err(RecvTimeoutError::Timeout) => {
                way.is_complete = false;
                break;
            }
        }
    }
    way
}

/// Adds the router towards each address, and drops loopback addresses.
fn with_routers(mut way: Way) -> Way {
    way.addresses.retain(|address, _| !address.is_loopback());
    if let Ok(mut netlink) = Netlink::open() {
        let routers: Vec<IpAddr> =
            way.addresses.keys().filter_map(|address| netlink.gateway_to(*address)).collect();
        for router in routers {
            way.addresses.entry(router).or_insert(Role::Router);
        }
    }
    way
}

/// The way to the ticket's server. Saves the server's addresses in `server_file`, and leaves out
/// the name servers if a claim can do without them.
pub(crate) fn find_for_ticket(repository: &Repository, remote: &Remote, server_file: &Path) -> Way {
    let mut way = look_up_all(repository, [remote]);
    let Some((host, first_role)) = first_hop(repository, remote) else { return way };
    let of_host = way.addresses.iter().filter(|(_, role)| **role == first_role);
    let addresses = of_host.map(|(address, _)| *address).collect();
    if server_address::remember(server_file, host, addresses) && server_address::works_for(remote) {
        way.addresses.retain(|_, role| *role != Role::NameServer);
    }
    with_routers(way)
}

/// The host to which git or ssh opens its connection. None for a repository on this host, and if
/// ssh does not tell.
fn first_hop(repository: &Repository, remote: &Remote) -> Option<(String, Role)> {
    let url = remote.git_url();
    if url.scheme() == Scheme::File {
        return None;
    }
    if !url.is_web() {
        // This writes the settings that ssh reads.
        home::git(repository, remote).ok()?;
        return ssh_hop(url.host());
    }
    Some(match remote.proxy.clone().or_else(|| proxy_in_environment(url)) {
        Some(proxy) => (GitUrl::of_server(&proxy).host().to_owned(), Role::Proxy),
        None => (url.host().to_owned(), Role::Server),
    })
}

fn proxy_in_environment(url: GitUrl<'_>) -> Option<String> {
    if variable("no_proxy").is_some_and(|list| is_listed(url.host(), &list)) {
        return None;
    }
    let name = if url.scheme() == Scheme::Https { "https_proxy" } else { "http_proxy" };
    variable(name).filter(|proxy| !proxy.is_empty())
}

/// An environment variable, whose name may also be in capitals.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).or_else(|_| std::env::var(name.to_uppercase())).ok()
}

/// Whether `no_proxy` has the host, its domain or its network, as curl reads the list.
fn is_listed(host: &str, list: &str) -> bool {
    list.split(',').map(|entry| entry.trim().trim_start_matches('.')).any(|entry| {
        let is_inside = entry.parse::<ipnet::IpNet>().ok().zip(host.parse::<IpAddr>().ok());
        let is_below =
            host.strip_suffix(entry).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
        entry == "*" || is_below || is_inside.is_some_and(|(net, address)| net.contains(&address))
    })
}

/// Asks ssh for the real name of a host, or for that of its first jump host. `ssh -G` opens no
/// connection.
fn ssh_hop(server: &str) -> Option<(String, Role)> {
    let mut host = server.to_owned();
    let mut role = Role::Server;
    for _ in 0..MAX_JUMPS {
        let mut ssh = program::command("ssh");
        ssh.current_dir(home::folder()).args(["-F", "ssh_config", "-G", "--", &host]);
        let settings = program::run(&mut ssh, &[]).ok()?.stdout;
        let value = |key: &str| settings.lines().find_map(|line| line.strip_prefix(key));
        match value("proxyjump ") {
            Some(jumps) => {
                host = GitUrl::of_server(jumps.split(',').next()?).host().to_owned();
                role = Role::Proxy;
            }
            None => return Some((value("hostname ")?.to_owned(), role)),
        }
    }
    None
}

/// Sends the addresses of a host, and the name servers if it has a name.
fn look_up((host, role): &(String, Role), found: &Sender<Found>) {
    let addresses = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
    let addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
    if addresses.is_empty() {
        let _ = found.send(None);
    }
    for address in &addresses {
        let _ = found.send(Some((*address, *role)));
    }
    if host.parse::<IpAddr>().is_ok() || addresses.iter().all(IpAddr::is_loopback) {
        return;
    }
    let files = RESOLVERS.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    for server in name_servers(&files.join("\n")) {
        let found = found.clone();
        // One that does not answer may be a VIP that the next commit brings.
        std::thread::spawn(move || {
            if answers(server) {
                let _ = found.send(Some((server, Role::NameServer)));
            }
        });
    }
}

fn name_servers(resolv_conf: &str) -> BTreeSet<IpAddr> {
    let address = |line: &str| {
        line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<IpAddr>().ok()
    };
    resolv_conf.lines().filter_map(address).filter(|address| !address.is_loopback()).collect()
}

fn answers(server: IpAddr) -> bool {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let ask = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((server, 53))?;
        socket.set_read_timeout(Some(ANSWER))?;
        socket.send(&QUERY)?;
        socket.recv(&mut [0; 512])
    };
    ask().or_else(|_| ask()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_host_are_read() {
        let servers = name_servers(
            "# nameserver 10.0.0.1\nnameserver 127.0.0.53\nnameserver\t10.99.0.53 # ours\nsearch lab\n",
        );
        assert_eq!(servers, [IpAddr::from([10, 99, 0, 53])].into());
        assert!(
            is_listed("git.lab", "other, .lab")
                && is_listed("10.99.0.7", "10.0.0.0/8")
                && is_listed("a", "*")
        );
        assert!(!is_listed("gitlab", "lab") && !is_listed("git.lab", ""));
    }
}
