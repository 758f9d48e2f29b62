# The cases of tests/kubernetes.

# Serves Services with a real API server, and real kube-proxy in both modes. Arguments name other cases than the story.
step_kubernetes() {
    binary
    kubernetes
    helm lint --strict packaging/helm/rendezvip --set config.source.git.url=/srv/vips.git
    grep -qx "appVersion: $("$rendezvip" --version | cut -d ' ' -f 2)" packaging/helm/rendezvip/Chart.yaml || {
        echo "packaging/helm/rendezvip/Chart.yaml names another version than the binary"
        return 1
    }
    kubernetes_cases "$rendezvip" "${@:-story}"
}

# The further cases without kubelets. Some limit time and memory, so they get an optimised binary.
step_services() {
    optimised
    conda_forge "$ci/flux" flux=2.8
    export PATH=$PATH:$ci/flux/bin
    kubernetes_cases "$RENDEZVIP_BINARY" new_service allocation warnings stranding trial readiness node_changes burst chart connections api_outage helper_process bad_input hosts discovery bare_card node_sync preflight fixed_import scale
}

# Makes random changes to Services, pools and Nodes, with a new seed each day.
step_random_services() {
    local seed=${RANDOM_SEED:-$(date -u +%Y%m%d)} nodes
    binary
    kubernetes_cases "$rendezvip" random_changes --seed "$seed" --changes "${RANDOM_CHANGES:-300}"
    for nodes in 1 2; do
        kubernetes_cases "$rendezvip" random_changes --nodes "$nodes" --mode nftables --seed "$seed" --changes "${RANDOM_CHANGES:-100}"
    done
}

# Adds, replaces and loses the machines of a cluster with `nodesFrom`. The roster does not depend on kube-proxy's mode.
step_roster() {
    binary
    kubernetes_cases "$rendezvip" roster_commits roster_faults roster_partitions roster_replacement small_cluster single_node without_quorum renumbering --mode nftables
    # A static binary preloads no library.
    cargo build --locked --quiet --profile test --package rendezvip --features kubernetes
    kubernetes_cases "$target/debug/rendezvip" without_dup --mode nftables
}

# Installs the chart and the release's image on real kubelets, also from a registry, and moves from MetalLB and back.
step_helm() {
    kubelets
    kubernetes_cases "$rendezvip" helm migration release --image "$ci/image/"*-image.tar "$@"
    kubernetes_cases "$rendezvip" helm_pair helm_nodes helm_recovery helm_roster migration_helm --mode nftables --image "$ci/image/"*-image.tar "$@"
}

# Makes random Helm operations on one, two and three kubelets, with a new seed each day.
step_random_helm() {
    local seed=${RANDOM_SEED:-$(date -u +%Y%m%d)} nodes
    kubelets
    for nodes in 1 2 3; do
        kubernetes_cases "$rendezvip" random_helm --nodes "$nodes" --mode nftables --image "$ci/image/"*-image.tar \
            --seed "$seed" --changes "${RANDOM_CHANGES:-25}"
    done
}

# Goes from the last release to this build and back on two and three kubelets, and to this build with a full roster.
step_helm_upgrade() {
    local earlier=$ci/earlier nodes
    kubelets
    earlier_chart "$earlier"
    kubernetes_cases "$rendezvip" mixed_versions selectors --mode nftables --released "$target/released"
    for nodes in 2 3; do
        kubernetes_cases "$rendezvip" helm_upgrade --nodes "$nodes" --mode nftables --image "$ci/image/"*-image.tar --earlier "$earlier"
    done
}

# Runs up to 20 daemons, whose seats follow the pods. So many development builds would overload two cores.
step_seats() {
    optimised
    kubernetes_cases "$RENDEZVIP_BINARY" seats sixteenth_node --mode nftables
}

# Measures how long a pod waits for a seat.
step_seat_times() {
    optimised
    kubernetes_cases "$RENDEZVIP_BINARY" seat_times --mode nftables
}

# Upgrades a full roster of the last release on 18 kubelets.
step_helm_seats() {
    optimised
    kubelets "$RENDEZVIP_BINARY"
    earlier_chart "$ci/earlier"
    kubernetes_cases "$RENDEZVIP_BINARY" helm_seats --mode nftables --image "$ci/image/"*-image.tar --earlier "$ci/earlier"
}

# Puts the image and the chart of the last release into a directory.
earlier_chart() {
    rm -rf "$1"
    packaging/build --program "$last_release" --out "$1" image
    mv "$1/"*-image.tar "$1/image.tar"
    git archive --prefix chart/ "$(basename "$(dirname "$last_release")"):packaging/helm/rendezvip" | tar -xC "$1"
}

# Connects the pods with Debian's CNI plugins. Arguments name other cases.
step_cni() {
    local plugin
    binary
    [ $# -gt 0 ] || set -- story connections dead_pod
    tests/support/unpack bookworm "$ci/cni" containernetworking-plugins
    for plugin in bridge ptp; do
        echo "--- pods behind $plugin"
        CNI_PATH=$ci/cni/usr/lib/cni kubernetes_cases "$rendezvip" "$@" --cni "$plugin"
    done
}

# Runs kube-proxy in IPVS mode, on Debian 12's kernel in QEMU. Arguments name other cases.
step_ipvs() {
    binary
    [ $# -gt 0 ] || set -- story strict_arp
    apt-get -qq install -y --no-install-recommends ipset ipvsadm >/dev/null
    kubernetes_cases "$rendezvip" --mode ipvs --kernel 6.1 "$@"
}

# Serves the API address of three real API servers.
step_api_address() {
    binary
    kubernetes
    tests/kubernetes/api_address.py "$rendezvip"
}

# Builds the image, and adds the programs that kubelets need to PATH.
kubelets() {
    [ $# -gt 0 ] || binary
    rm -rf "$ci/image"
    packaging/build --program "${1-$rendezvip}" --out "$ci/image" image
    # Installing containerd would start it on this machine.
    tests/support/unpack bookworm "$ci/containers" busybox-static containerd runc
    tests/support/unpack bookworm "$ci/registry" docker-registry
    mkdir "$ci/image/bin"
    ln -s "$ci/containers/"{bin/busybox,usr/bin/{containerd*,ctr},usr/sbin/runc} "$ci/registry/usr/bin/docker-registry" "$ci/image/bin"
    export PATH=$ci/image/bin:$PATH
}

# Runs cases of tests/kubernetes with a binary, and keeps their logs.
kubernetes_cases() {
    kubernetes
    rm -rf "$ci/kubernetes-cases"
    tests/kubernetes/run "$@" --keep "$ci/kubernetes-cases"
}
