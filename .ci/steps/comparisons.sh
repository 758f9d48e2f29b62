# Comparisons with keepalived, MetalLB and the last release.

# Fails if an event costs this build more than keepalived or the last release. Arguments choose rows.
step_comparison() {
    cargo test --locked --bench pairs -- compare --release "$last_release" --logs "$ci/comparison" "$@"
}

# A few rows of `comparison`.
step_comparison_sample() {
    step_comparison --sample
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

# Compares with the MetalLB in the given directory, or else with its published figures. No workflow calls this step.
step_metallb() {
    optimised
    kubernetes_cases "$RENDEZVIP_BINARY" benchmark --mode iptables ${1:+--metallb} "$@"
}
