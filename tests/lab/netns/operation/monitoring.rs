//! The alert rules and the dashboard, with a Prometheus that scrapes a cluster.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_stage::cluster::Layout;
use serde_json::Value;

use crate::support::stages::{PATIENCE, WEB, stage, within};
use crate::{in_a_patient_lab, needs};

/// The files that the package and the Ansible collection contain.
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ansible/playbooks/files");

fn get(host: &Host, path: String) -> io::Result<Value> {
    host.run(move || {
        let mut socket = TcpStream::connect("127.0.0.1:9090")?;
        socket.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer)?;
        let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        serde_json::from_str(body).map_err(|error| io::Error::other(format!("{error}: {answer}")))
    })
}

/// The answer to a query; `None` before Prometheus listens.
fn query(host: &Host, expression: &str) -> Option<Vec<Value>> {
    let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let answer = get(host, format!("/api/v1/query?query={encoded}")).ok()?;
    assert_eq!(answer["status"], "success", "{expression}: {answer}");
    answer["data"]["result"].as_array().cloned()
}

/// All queries of the dashboard, as Grafana sends them.
fn dashboard() -> Vec<String> {
    let text = fs::read_to_string(Path::new(FILES).join("rendezvip-dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let fill = |text: &str| text.replace("$job", "lab").replace("$__rate_interval", "5s");
    targets.map(|target| fill(target["expr"].as_str().unwrap())).collect()
}

#[test]
#[ignore = "long: starts real services"]
fn dashboard_and_alerts_see_a_cluster() {
    in_a_patient_lab(|| {
        let Some(prometheus) = needs::program("prometheus", "prometheus") else { return };
        let layout = Layout { agent: "http: 0.0.0.0:9747\n".to_owned(), ..Layout::default() };
        let stage = stage(layout, &[("pools/web.yaml", WEB)]);
        let folder = Path::new(ROOT).join("prometheus");
        fs::create_dir(&folder).unwrap();
        let targets =
            stage.cluster.segment.nodes().iter().map(|node| format!("'{}:9747'", node.seat().v4()));
        let config = format!(
            "global: {{scrape_interval: 500ms, evaluation_interval: 500ms}}\nrule_files: ['{FILES}/*.rules.yml']\n\
             scrape_configs: [{{job_name: lab, static_configs: [{{targets: [{}]}}]}}]\n",
            targets.collect::<Vec<_>>().join(", ")
        );
        fs::write(folder.join("prometheus.yml"), config).unwrap();
        let log = fs::File::create(folder.join("log")).unwrap();
        let mut command = Command::new(prometheus);
        command.arg(format!("--config.file={}/prometheus.yml", folder.display()));
        command.arg(format!("--storage.tsdb.path={}/data", folder.display()));
        command
            .arg("--web.listen-address=127.0.0.1:9090")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let place = stage.cluster.segment.client();
        let mut server = place.spawn(command).unwrap();

        let queries = dashboard();
        assert!(queries.len() > 10, "{queries:?}");
        for expression in queries {
            let answers = || query(place, &expression).is_some_and(|data| !data.is_empty());
            let log = || fs::read_to_string(folder.join("log")).unwrap_or_default();
            assert!(within(PATIENCE, answers), "no data for {expression}\n{}", log());
        }

        stage.cluster.segment.power_off("edge-c").unwrap();
        let alert =
            r#"ALERTS{alertname="RendezvipNodeDown", job="lab", node="edge-c", state="dead"}"#;
        assert!(
            within(PATIENCE, || query(place, alert).is_some_and(|data| data.len() == 1)),
            "{alert}"
        );
        let rules = get(place, "/api/v1/rules".to_owned()).unwrap();
        let rules = rules["data"]["groups"][0]["rules"].as_array().unwrap();
        assert!(rules.len() > 5 && rules.iter().all(|rule| rule["health"] == "ok"), "{rules:?}");
        server.kill().and_then(|()| server.wait()).unwrap();
    });
}
