//! Lets promtool evaluate all the alert rules that the binary ships.

use std::collections::BTreeMap;
use std::fs;

use regex::Regex;
use serde_json::json;

use crate::metrics::{Phase, input_series};
use crate::workstation::{Workstation, home};

/// The minutes between two scrapes: the default of Prometheus, and a slow setting.
const SCRAPE_INTERVALS: [u32; 2] = [1, 2];

/// Longer than any rule waits.
pub(crate) const LONG: u32 = 13 * 60;

/// The rules in a repository that `init` has created.
const RULES: &str = "monitoring/.rendezvip/collections/ansible_collections/rendezvip/rendezvip/\
                     playbooks/files/rendezvip.rules.yml";

/// The minute at which each alert first fires. The keys are like `RendezvipNodeDown (warning)`.
pub(crate) type Firing = BTreeMap<String, u32>;

/// The alerts that fire during these phases, for each scrape interval.
pub(crate) fn firing(workstation: &Workstation, phases: &[Phase<'_>]) -> [Firing; 2] {
    if !home().join(RULES).exists() {
        workstation.run("rendezvip init ~/monitoring --nodes a=10.0.0.1 --vips 10.0.0.2");
    }
    SCRAPE_INTERVALS.map(|interval| evaluate(workstation, phases, interval))
}

fn evaluate(workstation: &Workstation, phases: &[Phase<'_>], interval: u32) -> Firing {
    let end = phases.iter().map(|phase| phase.minutes).sum::<u32>() - 1;
    // Long phases are steady. An odd step also falls between two slow scrapes.
    let step = if end > 120 { 5 } else { 1 };
    let times = r#"timestamp(ALERTS{alertstate="firing"})"#;
    let query =
        format!("min by (alertname, severity) (min_over_time({times}[{end}m:{step}m])) / 60");
    let test = json!({
        "rule_files": [RULES],
        "evaluation_interval": format!("{step}m"),
        "tests": [{
            "interval": format!("{interval}m"),
            "input_series": input_series(phases, interval),
            "promql_expr_test": [{"expr": query, "eval_time": format!("{end}m")}],
        }],
    });
    fs::write(home().join("alerts.json"), test.to_string()).unwrap();
    // The test expects no result, and promtool prints a result that differs.
    let Err(output) = workstation.attempt("promtool test rules ~/alerts.json") else {
        return Firing::new();
    };
    let sample = Regex::new(r#"alertname="(\w+)", severity="(\w+)"\} ([0-9.E+]+)"#).unwrap();
    let mut firing = Firing::new();
    for (_, [name, severity, minute]) in sample.captures_iter(&output).map(|it| it.extract()) {
        let minute = minute.parse::<f64>().unwrap().round().to_string().parse().unwrap();
        firing.insert(format!("{name} ({severity})"), minute);
    }
    assert!(!firing.is_empty(), "{output}");
    firing
}

/// A false alarm for each alert that fires, unless `allowed` has it with an earlier minute or the
/// same one.
pub(crate) fn undocumented(
    situation: &str,
    firing: &[Firing; 2],
    allowed: &[(&str, u32)],
) -> Vec<String> {
    let mut alarms = Vec::new();
    for (interval, firing) in SCRAPE_INTERVALS.iter().zip(firing) {
        for (alert, minute) in firing {
            if !allowed.iter().any(|(name, earliest)| name == alert && earliest <= minute) {
                alarms.push(format!(
                    "{situation}, {alert} fires at minute {minute}, with a scrape every \
                     {interval} min"
                ));
            }
        }
    }
    alarms
}
