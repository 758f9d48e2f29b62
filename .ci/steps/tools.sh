# Builds the binary, and installs the programs that the other steps need.

# Builds the binary and the tests, and installs the programs that the steps need.
step_tools() {
    local building
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    cargo test --locked --quiet --no-run &
    building=$!
    apt-get -qq update
    apt-get -qq install -y --no-install-recommends \
        bind9-utils chromium chromium-driver conntrackd cpio curl e2fsprogs git gpgv iproute2 iptables iputils-arping iputils-ping jq keepalived kmod mmdebstrap nftables \
        mosquitto mosquitto-clients openssh-client openssh-server openssl procps python3-venv radvd rpm skopeo time umoci util-linux xz-utils >/dev/null
    prometheus
    # Only `deny`, `forge` and `kubernetes` need micromamba, and report if it is missing.
    if command -v micromamba >/dev/null; then
        gitea
        kubernetes
    fi
    # The nft of the next Debian.
    tests/support/unpack trixie "$target/debian/trixie" nftables
    # Databases, proxies and mail, which would start if they were installed here.
    xargs tests/support/unpack bookworm "$target/debian/bookworm" <tests/lab/netns/support/services.txt
    released_binaries
    python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement .ci/requirements.txt
    wait "$building"
    BINARY_IS_BUILT='' binary
}

# Lets ordinary users create user namespaces until the next boot, which Ubuntu 24.04 forbids. From a privileged container,
# this changes the host, so only the workflows call it.
step_allow_namespaces() {
    local setting=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
    [ ! -e "$setting" ] || echo 0 >"$setting"
    setpriv --reuid=nobody --regid=nogroup --clear-groups unshare --user --map-root-user --net true
}

# Builds the program as a release contains it, but with the test profile, so that it shares the engine with `cargo test`.
# `.ci/run` sets BINARY_IS_BUILT, because its lanes must not replace the binary while the other one runs it.
binary() {
    [ -n "${BINARY_IS_BUILT-}" ] || packaging/build --profile test --out "$ci/program" program
}

# Sets RENDEZVIP_BINARY to a release build, unless it already names one.
optimised() {
    [ -n "${RENDEZVIP_BINARY-}" ] || packaging/build --out "$ci/optimised" program
    export RENDEZVIP_BINARY=${RENDEZVIP_BINARY:-$ci/optimised/rendezvip}
}

# Provides the binaries of earlier releases, for the tests of upgrades and the comparisons.
released_binaries() {
    tests/support/released "$target/released" "$released_cache"
}

# Unpacks Prometheus and promtool. Installing the package would start a server on this machine.
prometheus() {
    [ -x "$ci/prometheus/usr/bin/prometheus" ] && return
    mkdir -p "$ci/prometheus"
    (cd "$ci/prometheus" && apt-get -qq -o APT::Sandbox::User=root download prometheus && dpkg --extract prometheus_*.deb . && rm prometheus_*.deb)
}

# Installs Gitea, and act, which runs workflows. Debian has neither.
gitea() {
    conda_forge "$ci/gitea" gitea=1.25 act=0.2.87
}

# Installs Kubernetes, etcd and Helm, and adds them to PATH.
kubernetes() {
    conda_forge "$ci/kubernetes" kubernetes-{server,node,client}=1.34 kubernetes-helm=4 etcd
    export PATH=$PATH:$ci/kubernetes/bin
}

# Installs packages of conda-forge into a directory, unless it has them.
conda_forge() {
    local prefix=$1
    shift
    [ "$(cat "$prefix/installed" 2>/dev/null)" != "$*" ] || return 0
    command -v micromamba >/dev/null || {
        echo "micromamba is missing: install it from https://github.com/mamba-org/micromamba-releases into PATH"
        return 1
    }
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
    echo "$*" >"$prefix/installed"
}

# Installs a subcommand of cargo, given as NAME@VERSION, unless the machine has it.
cargo_tool() {
    export PATH=$PATH:$ci/cargo/bin
    command -v "${1%@*}" >/dev/null || CARGO_TARGET_DIR=$ci/${1%@*} cargo install --quiet --locked --debug --root "$ci/cargo" "$1"
}
