# Comparisons with keepalived, MetalLB and the last release.

# Fails if an event costs this build more than keepalived or the last release. Arguments choose rows.
step_comparison() {
    cargo test --locked --bench pairs -- compare --release "$last_release" --logs "$ci/comparison" "$@"
}

# A few rows of `comparison`.
step_comparison_sample() {
    step_comparison --sample
}

# Fails if the cost of a command, a route or the page grows faster than the cluster, or with its age. Arguments choose a part, and
# leave out the Services.
step_interfaces() {
    local benchmark
    optimised
    benchmark=$(cargo test --locked --no-run --bench interfaces --message-format json | jq -r 'select(.target.name == "interfaces").executable')
    "$benchmark" "$@"
    [ $# -gt 0 ] || kubernetes_cases "$RENDEZVIP_BINARY" answers --mode nftables --benchmark "$benchmark"
}

# Fails if a Redis pair loses more writes than with keepalived: in fixed rows, and in twenty sequences with new seeds each day.
# Arguments choose rows, such as `seed-7`.
step_replication() {
    local failed=0
    binary
    local run=(tests/replication/run "$rendezvip" "$last_release" "$ci/rollout" --logs "$ci/replication")
    rm -rf "$ci/replication"
    "${run[@]}" "$@" || failed=1
    [ $# -gt 0 ] || "${run[@]}" --without-release --seeds 20 --first-seed "${RANDOM_SEED:-$(date -u +%Y%m%d)00}" || failed=1
    return "$failed"
}

# Fails if an import that says "Ready" is worse than keepalived, or if one that says "Not ready" is not. Arguments choose rows.
step_ready() {
    binary
    rm -rf "$ci/ready"
    tests/ready/run "$rendezvip" "$last_release" "$ci/rollout" --logs "$ci/ready" "$@"
}

# Fails if Mosquitto, Redis or PostgreSQL lose more behind a default pool than with keepalived, or if its failover is too slow.
# 0.7.0, whose default split the clients, must fail. Arguments choose rows.
step_stateful() {
    binary
    rm -rf "$ci/stateful"
    tests/stateful/run "$rendezvip" "$target/released/7fca61b/rendezvip" "$target/debian/bookworm" --logs "$ci/stateful" "$@"
}

# Three short rows of `stateful` that depend on no times.
step_stateful_sample() {
    step_stateful queues/no-fault queues/restart database/no-fault
}

# Compares with the MetalLB in the given directory, or else with its published figures. No workflow calls this step.
step_metallb() {
    optimised
    kubernetes_cases "$RENDEZVIP_BINARY" benchmark --mode iptables ${1:+--metallb} "$@"
}
