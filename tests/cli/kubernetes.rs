//! The command line with and without the feature `kubernetes`. `tests/kubernetes/` has the tests
//! that need an API server.

use crate::run;

const UNSUPPORTED: &str = "this binary was built without Kubernetes support";

#[test]
fn configuration_needs_the_feature() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let path = format!("{root}/node.yaml");
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Agent\nsource: {{directory: {root}}}\nstateDir: {root}\n\
         gossip: {{keyFile: {root}/missing}}\nkubernetes: {{kubeconfig: {root}/missing}}\n"
    );
    std::fs::write(&path, text).unwrap();
    let validated = run(&["validate", "--agent", &path]);
    if cfg!(feature = "kubernetes") {
        assert!(validated.starts_with("exit: 0"), "{validated}");
        return;
    }
    for output in [validated, run(&["run", "--config", &path])] {
        assert!(output.starts_with("exit: 1") && output.contains(UNSUPPORTED), "{output}");
    }
}

#[test]
fn init_without_a_cluster_creates_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let output = run(&[
        "init",
        &format!("{root}/vips"),
        "--from-kubernetes",
        &format!("--kubeconfig={root}/missing"),
        &format!("--keys={root}/keys"),
        "--vips=10.99.0.100",
    ]);
    assert!(output.contains("RV0680]: cannot read from Kubernetes"), "{output}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[test]
fn only_services_take_a_large_prefix() {
    let output = run(&["init", "/dev/null/vips", "--nodes=a=10.99.0.10", "--vips=fd99::/64"]);
    assert!(output.starts_with("exit: 64") && output.contains("more than 65536"), "{output}");
}
