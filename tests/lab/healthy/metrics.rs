//! Scrapes real metrics, and stretches them into the time series that promtool reads.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use rendezvip_lab::namespace::Host;
use rendezvip_types::time::Instant;
use serde_json::{Value, json};

/// The values of one node by series. Each series has braces, also without labels.
pub(crate) type Values = BTreeMap<String, f64>;

/// The metrics of a cluster at one time.
#[derive(Clone)]
pub(crate) struct Scrape {
    pub at: Instant,
    /// `None` for a node whose daemon does not run.
    pub nodes: BTreeMap<String, Option<Values>>,
}

/// A state of the cluster that lasts for some minutes. Gauges repeat the scrapes in turn, and
/// counters continue at their rate between the first scrape and the last.
pub(crate) struct Phase<'a> {
    pub scrapes: &'a [Scrape],
    pub minutes: u32,
}

/// The metrics of a host, if its daemon listens.
pub(crate) fn read(host: &Host) -> Option<Values> {
    let reply = host.run(|| {
        let mut socket = TcpStream::connect("127.0.0.1:9747")?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut reply = String::new();
        socket.read_to_string(&mut reply)?;
        io::Result::Ok(reply)
    });
    let mut values = Values::new();
    for line in reply.ok()?.lines().filter(|line| line.starts_with("rendezvip_")) {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let braces = if series.ends_with('}') { "" } else { "{}" };
        values.insert(format!("{series}{braces}"), value.parse().unwrap());
    }
    Some(values)
}

/// promtool's `input_series` for these phases, with a sample every `interval` minutes.
pub(crate) fn input_series(phases: &[Phase<'_>], interval: u32) -> Vec<Value> {
    let mut samples = Vec::new();
    let mut start = 0;
    for phase in phases {
        let minutes = (start..start + phase.minutes).filter(|minute| minute % interval == 0);
        for (minute, scrape) in minutes.zip(phase.scrapes.iter().cycle()) {
            samples.push(phase.sample(scrape, minute - start));
        }
        start += phase.minutes;
    }
    let all: BTreeSet<&(&str, &str)> = samples.iter().flat_map(BTreeMap::keys).collect();
    let mut input = Vec::new();
    for key @ (node, series) in all {
        let values: Vec<String> = samples
            .iter()
            .map(|sample| sample.get(key).map_or("stale".to_owned(), f64::to_string))
            .collect();
        let series = series.replacen('{', &format!(r#"{{job="lab",instance="{node}","#), 1);
        input.push(json!({"series": series, "values": values.join(" ")}));
    }
    input
}

impl Scrape {
    /// The series of findings, and of VIPs that are not held, each with its node.
    pub(crate) fn troubles(&self) -> Vec<(&str, &str)> {
        let mut troubles = Vec::new();
        for (node, values) in &self.nodes {
            for (series, _) in values.iter().flatten().filter(|(_, value)| **value > 0.0) {
                let is_unheld = series.starts_with("rendezvip_vips{") && !series.contains("\"held");
                if is_unheld || series.starts_with("rendezvip_finding{") {
                    troubles.push((node.as_str(), series.as_str()));
                }
            }
        }
        troubles
    }
}

impl<'a> Phase<'a> {
    /// The values at a minute of the phase, by node and series.
    fn sample(&self, scrape: &'a Scrape, minute: u32) -> BTreeMap<(&'a str, &'a str), f64> {
        let mut sample = BTreeMap::new();
        for (node, values) in &scrape.nodes {
            sample.insert((node.as_str(), "up{}"), f64::from(values.is_some()));
            for (series, value) in values.iter().flatten() {
                let value = self.counter(node, series, minute).unwrap_or(*value);
                sample.insert((node.as_str(), series.as_str()), value);
            }
        }
        sample
    }

    /// The value of a counter at a minute of the phase. `None` for a gauge, or without a rate.
    fn counter(&self, node: &str, series: &str, minute: u32) -> Option<f64> {
        let [first, .., last] = self.scrapes else { return None };
        if !series.contains("_total{") {
            return None;
        }
        let value = |scrape: &Scrape| scrape.nodes[node].as_ref()?.get(series).copied();
        let start = value(first).unwrap_or_default();
        let rate = (value(last)? - start) / last.at.since(first.at).as_secs_f64();
        Some((start + rate * 60.0 * f64::from(minute)).floor())
    }
}
