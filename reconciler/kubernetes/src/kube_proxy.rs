//! Asks kube-proxy on this host whether it is healthy, and whether it has the rules for an offer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};

use crate::offers::KUBE_PROXY_PORT;
use rendezvip_agent::system::http_client::{self, Response};

const TIMEOUT: Duration = Duration::from_millis(500);
const PARALLEL_PROBES: usize = 32;
const MAX_RESPONSE_BYTES: usize = 4096;
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// A port that fails for this time is reported. A restart of kube-proxy takes less.
const PATIENCE: Duration = Duration::from_secs(10);

/// The times of the probes: often while an offer has just begun to wait, and rarely at rest.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The ports that offers wait for, and since when.
    awaited: BTreeMap<u16, Instant>,
    /// The end of the last probe. `None` makes the next one due at once.
    probed_at: Option<Instant>,
    unhealthy_since: Option<Instant>,
}

impl Schedule {
    /// Replaces the ports that offers wait for.
    pub(crate) fn wait_for(
        &mut self,
        now: Instant,
        ports: &BTreeSet<u16>,
        has_new_candidate: bool,
    ) {
        self.awaited.retain(|port, _| ports.contains(port));
        for port in ports {
            self.awaited.entry(*port).or_insert(now);
        }
        if has_new_candidate && !ports.is_empty() {
            self.probed_at = None;
        }
    }

    pub(crate) fn awaited(&self) -> Vec<u16> {
        self.awaited.keys().copied().collect()
    }

    pub(crate) fn next_probe(&self, now: Instant) -> Instant {
        let Some(probed_at) = self.probed_at else { return now };
        let interval = match self.awaited.values().max() {
            Some(newest) => probed_at.saturating_duration_since(*newest) / 8,
            None => MAX_INTERVAL,
        };
        probed_at + interval.clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    pub(crate) fn probed(&mut self, now: Instant, healthy: &BTreeSet<u16>) {
        self.probed_at = Some(now);
        if healthy.contains(&KUBE_PROXY_PORT) {
            self.unhealthy_since = None;
        } else {
            self.unhealthy_since.get_or_insert(now);
        }
    }

    /// The problem for the status, if kube-proxy has been unhealthy for a while.
    pub(crate) fn problem(&self, now: Instant) -> Option<String> {
        (now >= self.unhealthy_since? + PATIENCE).then(|| {
            format!(
                "kube-proxy is not healthy on port {KUBE_PROXY_PORT}, so this node offers no new \
                 address; without kube-proxy, set `kubernetes.waitForKubeProxy: false`"
            )
        })
    }

    /// Whether a healthy kube-proxy has not confirmed a Service's health port for a while.
    pub(crate) fn is_overdue(&self, now: Instant, port: u16) -> bool {
        self.unhealthy_since.is_none()
            && self.awaited.get(&port).is_some_and(|since| now >= *since + PATIENCE)
    }
}

/// Returns the healthy ports among kube-proxy's own and `ports`.
///
/// In nftables mode, health ports listen only on the Node's addresses. Some distributions bind
/// kube-proxy's own port only to the loopback address.
pub(crate) async fn probe(mut addresses: Vec<IpAddr>, mut ports: Vec<u16>) -> BTreeSet<u16> {
    addresses.extend([IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)]);
    let addresses = &addresses;
    let mut healthy = BTreeSet::new();
    if !is_healthy(addresses, KUBE_PROXY_PORT).await {
        return healthy;
    }
    healthy.insert(KUBE_PROXY_PORT);
    ports.retain(|port| *port != KUBE_PROXY_PORT);
    let mut probes = stream::iter(ports)
        .map(|port| async move { is_healthy(addresses, port).await.then_some(port) })
        .buffer_unordered(PARALLEL_PROBES);
    while let Some(port) = probes.next().await {
        healthy.extend(port);
    }
    healthy
}

/// The first address that responds decides.
async fn is_healthy(addresses: &[IpAddr], port: u16) -> bool {
    for address in addresses {
        if let Ok(Ok(response)) = timeout(TIMEOUT, get(SocketAddr::new(*address, port))).await {
            return is_healthy_response(&response);
        }
    }
    false
}

/// A starting kube-proxy responds with 200 and Go's zero time, before it has written any rule.
fn is_healthy_response(response: &Response) -> bool {
    let is_starting = response
        .body
        .split_once("\"lastUpdated\":")
        .is_some_and(|(_, time)| time.trim_start().starts_with("\"0001-"));
    response.code == 200 && !is_starting
}

async fn get(server: SocketAddr) -> io::Result<Response> {
    let socket = if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // This fails for an address of another host, whatever the Node object says.
    socket.bind(SocketAddr::new(server.ip(), 0))?;
    let stream = socket.connect(server).await?;
    http_client::get(stream, &server.to_string(), "/healthz", MAX_RESPONSE_BYTES).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starting_kube_proxy_is_not_healthy() {
        let response = |code, time| Response { code, body: format!("{{\"lastUpdated\":\"{time}") };
        assert!(is_healthy_response(&response(200, "2026-01-01")));
        assert!(!is_healthy_response(&response(200, "0001-01-01")));
        assert!(!is_healthy_response(&response(503, "2026-01-01")));
    }

    #[test]
    fn stuck_offer_delays_no_new_one() {
        let start = Instant::now();
        let later = start + Duration::from_secs(600);
        let ports = [KUBE_PROXY_PORT, 30_000].into();
        let mut schedule = Schedule::default();
        schedule.wait_for(start, &ports, true);
        schedule.probed(later, &[KUBE_PROXY_PORT].into());
        assert!(schedule.is_overdue(later, 30_000));
        assert_eq!(schedule.next_probe(later), later + MAX_INTERVAL);
        schedule.wait_for(later, &ports, true);
        assert_eq!(schedule.next_probe(later), later);
    }

    #[test]
    fn only_lasting_failure_is_reported() {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        schedule.probed(start, &BTreeSet::new());
        assert_eq!(schedule.problem(start + PATIENCE / 2), None);
        assert!(schedule.problem(start + PATIENCE).is_some());
        schedule.probed(start + PATIENCE, &[KUBE_PROXY_PORT].into());
        assert_eq!(schedule.problem(start + PATIENCE), None);
    }
}
