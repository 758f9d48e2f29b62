//! The table of healthy set-ups.

use std::fs;
use std::path::Path;

use crate::workstation::TOP;

/// A cluster that its owner would call healthy.
pub(crate) struct SetUp {
    /// The example or the tutorial, or else a description.
    pub name: &'static str,
    /// Shell commands that fill the empty clone. `$TOP` is the top of this source tree, and
    /// `$ORIGIN` is the path that `name` gives below it.
    pub create: &'static str,
    /// Shell commands that commit to `main` while the cluster runs.
    pub change: &'static str,
    /// The directory of the cluster in the repository.
    pub directory: &'static str,
    /// The only node that can serve one of the pools. It cannot stop without an outage.
    pub sole_owner: Option<&'static str>,
}

const EXAMPLE: SetUp =
    SetUp { name: "", create: "cp -rT $ORIGIN .", change: "", directory: ".", sole_owner: None };

const OTHER_TEAMS: &str = r"
    mkdir -p shop/chart/templates .github/workflows
    echo 'services: {shop: {image: shop}}' >shop/compose.yaml
    printf 'apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: shop}\n' >shop/deployment.yaml
    printf '{{- if .Values.debug }}\nkind: Pod\n{{- end }}\n' >shop/chart/templates/pod.yaml
    echo 'on: push' >.github/workflows/shop.yml
    git switch -qc shop
    git add .
    git commit -qm 'Add the shop'
    git switch -q main
    ssh-keygen -qt ed25519 -N '' -f ~/forge
    git -c gpg.format=ssh merge -q --no-ff -S$HOME/forge -m 'Merge pull request #1' shop";

pub(crate) const SET_UPS: &[SetUp] = &[
    SetUp { name: "examples/dual-stack", ..EXAMPLE },
    SetUp { name: "examples/kubernetes", ..EXAMPLE },
    SetUp { name: "examples/minimal-lab", ..EXAMPLE },
    SetUp { name: "examples/one-file", ..EXAMPLE },
    SetUp { name: "examples/one-rack", ..EXAMPLE },
    SetUp { name: "examples/router-pair", ..EXAMPLE },
    SetUp { name: "examples/services", sole_owner: Some("edge-a"), ..EXAMPLE },
    SetUp { name: "examples/teams", ..EXAMPLE },
    SetUp { name: "examples/three-sites", directory: "staging", ..EXAMPLE },
    SetUp { name: "examples/two-nodes-and-witness", ..EXAMPLE },
    SetUp { name: "examples/two-sites", directory: "berlin", ..EXAMPLE },
    // `--here` needs systemd, so its other flags create a repository with the same manifests.
    SetUp {
        name: "docs/first-pair.md",
        create: r"
            rendezvip init ~/pair $(sed -n 's/^lb1\$ sudo rendezvip init --here //p' $ORIGIN)
            rendezvip init ~/pair --bundle >manifests.yaml",
        change: "rendezvip vip add 10.99.0.102; git commit -qam 'Add a VIP'",
        ..EXAMPLE
    },
    // The lab has neither the package nor the git server whose keys `init` would ask for.
    SetUp {
        name: "docs/first-pool.md",
        create: r#"
            ssh-keygen -qt ed25519 -N '' -f ~/server
            echo "git.example $(cat ~/server.pub)" >~/known_hosts
            flags=$(sed -n 's/^ *\$ rendezvip init vips \(.*\) --package .*/\1/p' $ORIGIN)
            rendezvip init . $flags --known-hosts ~/known_hosts"#,
        change: "
            git switch -qc add-address
            rendezvip vip add 10.99.0.106
            git commit -qam 'Add an address'
            git switch -q main
            git merge -q --no-ff -m 'Merge pull request #1' add-address",
        ..EXAMPLE
    },
    SetUp {
        name: "single-node",
        create: "rendezvip init . --nodes solo=10.99.0.10 --vips 10.99.0.100",
        sole_owner: Some("solo"),
        ..EXAMPLE
    },
    SetUp {
        name: "pinned-pool",
        create: "
            cp -rT $TOP/examples/minimal-lab .
            sed -i 's/{name: edge-a}/{name: edge-a, labels: {disks: ssd}}/' nodes/edge-a.yaml
            echo '  nodeSelector: {matchLabels: {disks: ssd}}' >>pools/web.yaml",
        sole_owner: Some("edge-a"),
        ..EXAMPLE
    },
    SetUp {
        name: "imported-pair",
        create: "
            rendezvip import keepalived $TOP/tests/cli/cases/keepalived/pair/*.conf --out ~/pair
            cp -rT ~/pair .",
        ..EXAMPLE
    },
    SetUp {
        name: "cold-standby",
        create: "
            rendezvip import keepalived $TOP/tests/cli/cases/keepalived/cold/keepalived.conf \
                --nodes lb1=10.99.0.10,lb2=10.99.0.11 --out ~/pair
            cp -rT ~/pair .",
        ..EXAMPLE
    },
    SetUp {
        name: "one-leader",
        create: "
            rendezvip init . --nodes db1=10.99.0.10,db2=10.99.0.11,db3=10.99.0.12 \
                --vips 10.99.0.100 --single-instance --check http://localhost:8008/primary",
        sole_owner: Some("db1"),
        ..EXAMPLE
    },
    SetUp {
        name: "signed-merges",
        create: "cp -rT $TOP/examples/minimal-lab vips",
        change: OTHER_TEAMS,
        directory: "vips",
        ..EXAMPLE
    },
    SetUp {
        name: "files-of-other-teams",
        create: "cp -rT $TOP/examples/minimal-lab .",
        change: OTHER_TEAMS,
        ..EXAMPLE
    },
];

/// The set-ups that the judge cannot run, with the reason.
const LEFT_OUT: [(&str, &str); 2] = [
    ("examples/kubernetes-services", "its nodes and Services come from a Kubernetes API server"),
    ("docs/first-service.md", "its Service needs Kubernetes and Helm"),
];

#[test]
fn table_has_every_example_and_tutorial() {
    let mut origins = Vec::new();
    for directory in ["examples", "docs"] {
        for entry in fs::read_dir(Path::new(TOP).join(directory)).unwrap() {
            let name = entry.unwrap().file_name();
            origins.push(format!("{directory}/{}", name.display()));
        }
    }
    origins.retain(|path| {
        let is_example = path.starts_with("examples/") && Path::new(TOP).join(path).is_dir();
        is_example || path.starts_with("docs/first-")
    });
    origins.sort();

    let names = SET_UPS.iter().map(|set_up| set_up.name).chain(LEFT_OUT.map(|(name, _)| name));
    let mut listed: Vec<&str> = names.filter(|name| name.contains('/')).collect();
    listed.sort_unstable();
    assert_eq!(listed, origins, "each example and tutorial needs a row in {}", file!());
}
