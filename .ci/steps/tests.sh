# The targets of `cargo test`, by tier and by privileges.

# Tests with networks and servers; all other targets of `cargo test` compute.
networked=(git healthy netns random)
# These tests start no programs and write no files. Unlike a compiler, they need nothing but CPU time.
simulated=(model scenarios traces)
# The long tests of `netns` for promises of the README that need default heartbeats, earlier releases or more time.
promised=(faults::every_kind faults::pauses git::report git::transcript git::undo handover::released handover::upgrade operation::errors
    operation::story handover::may_stop git::review git::logbook live_page_follows lab::own::clone_and_remote
    either_host_of_a_pair_may_die planned_moves_lose_no_probe survivor_of_two_serves_available_pools witness_gives_either_node_quorum)
# The quick tests of `netns` that an ordinary user skips, or in which only root may rewrite packets.
need_root=(kernel:: handover:: promises:: root_writes_no_foreign_state)
# The long tests of `netns` that take another path without root, and allow for daemons without real-time priority.
both_ways=(kernel::fence kernel::transactions segment::owner_probes owner_answers_unusual_questions dead_nodes_clients_are_reset_beside_old_connections)
# The long scenarios that a whole run has too.
slow_scenarios=(churn::former_names_are_forgotten churn::thirteen_voters_become_six random_faults::five_nodes_keep_one_owner)
# The healthy set-ups that a whole run judges: those that differ most.
healthy_sample=docs/first-pair.md,examples/services,pinned-pool,signed-merges
# The packages that `cargo_test` selects. Other selections may enable other features, and so compile the dependencies again.
packages=(--workspace)

# The quick tier of all targets, as an ordinary user. A whole run covers it in `networks`, `simulations` and `units`.
step_quick() {
    user_test --tests --no-fail-fast
}

# The long tier of all targets. A whole run, `long_networks`, `long_scenarios` and `false_alarms` cover it together.
step_long() {
    cargo_test --tests --no-fail-fast -- --ignored
}

# Unit tests, the tour, the command line, and every other target that neither `networked` nor `simulated` names.
# They need no privileges, so an ordinary user runs them.
step_units() {
    local targets failed=0
    mapfile -t targets < <(cargo metadata --locked --no-deps --format-version 1 | python3 -c '
import json, sys
targets = [target for package in json.load(sys.stdin)["packages"] for target in package["targets"]]
print(*("--test=" + target["name"] for target in targets if "test" in target["kind"] and target["name"] not in sys.argv[1:]), sep="\n")
' "${networked[@]}" "${simulated[@]}")
    user_test --no-fail-fast --lib -- --include-ignored || failed=1
    cargo_test --doc || failed=1
    user_test --no-fail-fast --bins --examples "${targets[@]}" -- --include-ignored || failed=1
    # Only root can give files to another user.
    cargo_test --test=cli -- checkout_of_another_user || failed=1
    return "$failed"
}

# The model checks, the traces, and all cases of the quick scenarios.
step_simulations() {
    local failed=0
    export RENDEZVIP_SCENARIOS=all
    user_test --no-fail-fast --test=model --test=traces -- --include-ignored || failed=1
    user_test --test=scenarios || failed=1
    check_filters scenarios "${slow_scenarios[@]}" || failed=1
    user_test --test=scenarios -- --ignored "${slow_scenarios[@]}" || failed=1
    return "$failed"
}

# The quick tier of the tests with real kernels and servers, as an ordinary user.
step_networks() {
    user_test --no-fail-fast "${networked[@]/#/--test=}"
}

# Long tests with real kernels and servers, as root, and `both_ways` also as an ordinary user. Those of `netns` take turns
# (`tests/lab/netns/main.rs`). With a thread for each of them, those that need a machine of their own come last.
step_promises() {
    local failed=0
    cargo_test --test=git -- --ignored || failed=1
    check_filters netns "${promised[@]}" "${need_root[@]}" "${both_ways[@]}" || failed=1
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored "${promised[@]}" || failed=1
    RUST_TEST_THREADS=1 user_test --test=netns -- --ignored "${both_ways[@]}" || failed=1
    return "$failed"
}

# The quick tests that depend on privileges or on optional programs. `long_networks`, `user_all` and `user_bare` run the other tests
# in these ways.
step_privileges() {
    local failed=0
    RUST_TEST_THREADS=500 cargo_test --test=netns -- "${need_root[@]}" || failed=1
    RUST_TEST_THREADS=1 bare_test --test=netns -- kernel::fence kernel::host kernel::cleanup || failed=1
    return "$failed"
}

# The judge for false alarms, with all healthy set-ups.
step_false_alarms() {
    cargo_test --test=healthy -- --ignored
}

step_false_alarms_sample() {
    RENDEZVIP_SET_UPS=$healthy_sample step_false_alarms
}

# The tests that a whole run does not run as root.
step_long_networks() {
    cargo_test --test=git
    RUST_TEST_THREADS=500 cargo_test --test=netns
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored "${promised[@]/#/--skip=}" --skip=handover::matrix
}

# The long scenarios that `simulations` leaves out.
step_long_scenarios() {
    RENDEZVIP_SCENARIOS=all cargo_test --test=scenarios -- --ignored
}

# Every kind of move behind firewalls, port filters and other obstacles. `networks` has a sample.
step_matrix() {
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored handover::matrix
}

# Runs as many daemons as a roster has seats. So many development builds would overload two cores.
step_many_voters() {
    optimised
    RENDEZVIP_NODES=15 cargo_test --test=netns -- --ignored many_voters
}

# Both tiers as an ordinary user.
step_user_all() {
    user_test --tests --no-fail-fast -- --include-ignored
}

# Both tiers as an ordinary user without the optional programs.
step_user_bare() {
    bare_test --tests --no-fail-fast -- --include-ignored
}

# The README's two commands with the rights of an ordinary container. The tests must end with the number of those that they skipped.
step_confined() {
    tests/support/confined cargo run --locked -- lab </dev/null
    tests/support/confined cargo test --locked --no-fail-fast 2>&1 | tee "$ci/confined"
    tail -n 20 "$ci/confined" | grep -E '^ +[0-9]+  this host denies namespaces'
}

# Runs `cargo test` with the given options. A test whose program is missing prints `skipped: …` and passes. That suits a
# developer's machine; here it counts as a failure, unless the line matches the pattern in `excused`, or the test
# runs on the kernels of `tests/kernels/run`.
cargo_test() {
    local output failed=0
    output=$(mktemp "$ci/cargo-test.XXXXXX")
    RUST_TEST_NOCAPTURE=1 cargo test --locked "${packages[@]}" "$@" 2>&1 | tee "$output" || failed=1
    if grep -a 'skipped: ' "$output" | grep -avE -e "${excused:-^$}" -e 'tests/kernels/run has one'; then
        echo "tests were skipped: see the lines above"
        failed=1
    fi
    rm "$output"
    return "$failed"
}

# Runs `cargo test` as an ordinary user with Debian's default PATH. Tests may skip what the kernel denies that user.
user_test() {
    local excused='skipped: without root, '
    cargo_test --config "target.'cfg(unix)'.runner = ['$PWD/tests/support/as-user']" "$@"
}

# Runs `cargo test` as an ordinary user who has none of the optional programs.
bare_test() {
    local excused='skipped: (without root,|needs) '
    cargo_test --config "target.'cfg(unix)'.runner = ['$PWD/tests/support/as-user', '--bare']" "$@"
}

# Fails if a filter matches no test of a target, because a renamed test would otherwise drop out unnoticed.
check_filters() {
    local test=$1 names filter
    shift
    names=$(cargo test --locked --workspace --quiet --test="$test" -- --list)
    for filter; do
        grep -qF "$filter" <<<"$names" || {
            echo "no test of $test matches $filter: update the lists at the top of .ci/steps/tests.sh"
            return 1
        }
    done
}
