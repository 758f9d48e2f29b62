# Installations on hosts with systemd, and in virtual machines.

# Checks that the collection passes the strictest profile, and that its role writes a file that the binary accepts.
step_ansible() {
    binary
    cd ansible
    # Some images set this. Python would then compile Ansible's plugins again for each task.
    unset PYTHONDONTWRITEBYTECODE
    export PATH=$venv/bin:$PATH ANSIBLE_HOME=$ci/ansible ANSIBLE_COLLECTIONS_PATH=$ci/collections
    ansible-galaxy collection install --force --collections-path "$ci/collections" .
    ansible-lint --offline --profile production --strict .
    ansible-doc --type role rendezvip.rendezvip.node >/dev/null
    ansible-playbook --inventory localhost, tests/render.yml --extra-vars "binary=$rendezvip"
    rm -rf "$ci/monitoring"
    mkdir "$ci/monitoring"
    ansible-playbook --inventory localhost, --connection local rendezvip.rendezvip.monitoring --extra-vars "monitoring_hosts=localhost
        ansible_python_interpreter=$venv/bin/python ansible_become=false monitoring_manage_service=false
        monitoring_rules_dir=$ci/monitoring monitoring_dashboards_dir=$ci/monitoring"
    diff --recursive playbooks/files "$ci/monitoring"
}

# Tests the Debian package, the systemd unit and the playbooks on three hosts with systemd and ssh. Clients must lose no probe.
step_rollout() {
    tests/support/kit/selftest
    release
    export PATH=$venv/bin:$PATH
    tests/rollout/run "$ci/release/"*.deb "$ci/newer/"*.deb --keep "$ci/rollout"
    tests/rollout/shutdown.py "$rendezvip" "$ci/rollout"
    tests/rollout/removal.py "$ci/release/"*.deb "$ci/release/"*.rpm "$ci/rollout"
    tests/rollout/confinement.py "$ci/release/"*.deb "$ci/release/"*.rpm "$ci/rollout"
    rm -rf "$ci/earlier"
    EARLIER=$(packaging/build --program "$last_release" --release 0 --out "$ci/earlier" deb) \
        tests/rollout/former_defaults.py "$ci/release/"*.deb "$ci/release/"*.rpm "$ci/rollout"
}

# Follows docs/first-pool.md on empty hosts, then tries dry runs and the commands for daily work.
step_first_pool() {
    binary
    export PATH=$venv/bin:$PATH
    packaging/build --program "$rendezvip" --release 1 --out "$ci/first-pool" deb
    packaging/build --program "$rendezvip" --release 2 --out "$ci/first-pool/newer" deb
    tests/rollout/first_pool.py "$ci/first-pool/"*.deb "$ci/first-pool/newer/"*.deb "$ci/rollout"
}

# Follows docs/first-pair.md and docs/two-hosts.md on empty hosts, also from keepalived, and stops a service that has an open connection.
step_two_hosts() {
    binary
    rm -rf "$ci/two-hosts"
    PATH=$venv/bin:$PATH packaging/build --program "$rendezvip" --release 1 --out "$ci/two-hosts" deb
    PATH=$venv/bin:$PATH tests/rollout/two_hosts.py "$ci/two-hosts/"*.deb "$ci/rollout" "$@"
}

# Moves pairs with Redis from keepalived to an import, with `init` and with Ansible.
step_migration() {
    binary
    PATH=$venv/bin:$PATH tests/rollout/migration.py "$rendezvip" "$ci/rollout" "$@"
}

# Runs a cluster on Linux 6.1, over VLANs on bonds. The emulated machine's clock counts instructions, so other steps cannot disturb it.
step_vlan_bond() {
    binary
    tests/machines/run --binary "$rendezvip" --kernel 6.1 quick
}

# Tries the fence and a takeover on Linux 5.10, 6.1 and 6.12. Arguments name a kernel and its tests.
step_kernels() {
    tests/kernels/run "$@"
}

# Runs clusters over VLANs, bonds and bridges, and a guest through its hypervisor's events. Arguments name cases.
step_machines() {
    tests/machines/run "$@"
}

# Builds the binary for arm64, and runs failovers in QEMU, with pages of 4 and 16 KiB. Arguments name other cases of tests/machines.
step_arm64() {
    local kernel failed=0
    apt-get -qq update
    apt-get -qq install -y --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user >/dev/null
    rustup target add aarch64-unknown-linux-gnu
    CARGO_TARGET_DIR=$ci/arm64/target packaging/build --arch arm64 --profile test --out "$ci/arm64/program" program
    for kernel in 6.1-arm64 6.12-arm64-16k; do
        tests/machines/run --binary "$ci/arm64/program/rendezvip" --kernel "$kernel" "${@:-quick}" || failed=1
    done
    return "$failed"
}
