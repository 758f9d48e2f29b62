# The README's `cargo test`, its long tier, and the same tests with other privileges.

# The long tests of `netns` for promises of the README that need default heartbeats, earlier releases or more time.
promised=(faults::every_kind faults::pauses git::report git::transcript git::undo handover::former_defaults handover::outdated handover::released handover::upgrade operation::errors
    operation::story handover::may_stop git::review git::logbook live_page_follows live_page_ends lab::own::clone_and_remote
    either_host_of_a_pair_may_die planned_moves_lose_no_probe survivor_of_two_serves_available_pools witness_gives_either_node_quorum)
# The quick tests of `netns` that an ordinary user skips, or in which only root may rewrite packets.
need_root=(kernel:: handover:: promises:: root_writes_no_foreign_state)
# The long tests of `netns` that take another path without root, and allow for daemons without real-time priority.
both_ways=(kernel::fence kernel::transactions segment::owner_probes owner_answers_unusual_questions dead_nodes_clients_are_reset_beside_old_connections)
# The long scenarios that `.ci/run` has too.
slow_scenarios=(churn::former_names_are_forgotten churn::thirteen_voters_become_six random_faults::five_nodes_keep_one_owner)
# The healthy set-ups that `.ci/run` judges: those that differ most.
healthy_sample=docs/first-pair.md,examples/services,pinned-pool,signed-merges

# The README's second command, as an ordinary user.
step_test() {
    as_user cargo test
}

# The same for a user who has none of the optional programs.
step_bare() {
    as_bare_user cargo test
}

# The README's two commands with the rights of an ordinary container. The tests must end with the number of those that they skipped.
step_confined() {
    tests/support/confined cargo run -- lab </dev/null
    tests/support/confined cargo test 2>&1 | tee "$ci/confined"
    tail -n 20 "$ci/confined" | grep -E '^ +[0-9]+  this host denies namespaces'
}

# `cargo test` leaves this crate out. With the command beside it, the crates below both have the features of `binary`.
step_kubernetes_crate() {
    cargo_test --package rendezvip-kubernetes --package rendezvip --features rendezvip/kubernetes --lib
}

# The examples in the crates' documentation. `cargo test` would run them after it has printed the number of skipped tests.
step_doc_examples() {
    cargo_test --doc
}

# The long tests of the command line.
step_long_commands() {
    cargo_test --test=cli -- --ignored
}

# The model checks, the traces, and the long scenarios about safety.
step_simulations() {
    export RENDEZVIP_SCENARIOS=all
    cargo_test --test=model --test=traces -- --ignored
    check_filters scenarios "${slow_scenarios[@]}"
    cargo_test --test=scenarios -- --ignored "${slow_scenarios[@]}"
}

# The model check of the crate `lease`, with more faults and requests.
step_deep_model() {
    RENDEZVIP_MODEL=deep cargo_test --test=model -- --include-ignored --nocapture lease:: --skip=mutants
}

# Long tests with real kernels and servers, as root, and `both_ways` also as an ordinary user. Those of `netns` take turns
# (`tests/lab/netns/main.rs`). With a thread for each of them, those that need a machine of their own come last.
step_promises() {
    local failed=0
    cargo_test --test=git -- --ignored || failed=1
    check_filters netns "${promised[@]}" "${need_root[@]}" "${both_ways[@]}" || failed=1
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored "${promised[@]}" || failed=1
    RUST_TEST_THREADS=1 as_user cargo test --test=netns -- --ignored "${both_ways[@]}" || failed=1
    return "$failed"
}

# The quick tests that depend on privileges or on optional programs. `long_networks` and `bare` run the other tests in these ways.
step_privileges() {
    local failed=0
    RUST_TEST_THREADS=500 cargo_test --test=netns -- "${need_root[@]}" || failed=1
    # Only root can give files to another user.
    cargo_test --test=cli -- checkout_of_another_user || failed=1
    RUST_TEST_THREADS=1 as_bare_user cargo test --test=netns -- kernel::fence kernel::host kernel::cleanup || failed=1
    return "$failed"
}

# The judge for false alarms, with all healthy set-ups.
step_false_alarms() {
    cargo_test --test=healthy -- --ignored
}

step_false_alarms_sample() {
    RENDEZVIP_SET_UPS=$healthy_sample step_false_alarms
}

# The network tests that `.ci/run` does not run as root.
step_long_networks() {
    local failed=0
    cargo_test --test=git || failed=1
    RUST_TEST_THREADS=500 cargo_test --test=netns -- "${need_root[@]/#/--skip=}" || failed=1
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored "${promised[@]/#/--skip=}" --skip=handover::matrix || failed=1
    return "$failed"
}

# All cases of the scenarios that `simulations` leaves out.
step_long_scenarios() {
    RENDEZVIP_SCENARIOS=all cargo_test --test=scenarios -- --include-ignored "${slow_scenarios[@]/#/--skip=}"
}

# Every kind of move behind firewalls, port filters and other obstacles. `test` has a sample.
step_matrix() {
    RUST_TEST_THREADS=500 cargo_test --test=netns -- --ignored handover::matrix
}

# Runs as many daemons as a roster has seats. So many development builds would overload two cores.
step_many_voters() {
    optimised
    RENDEZVIP_NODES=15 cargo_test --test=netns -- --ignored --nocapture many_voters
}

# Runs `cargo test` as root.
cargo_test() {
    without_skips '^$' cargo test --locked --no-fail-fast "$@"
}

# Runs tests as an ordinary user with Debian's default PATH. They may skip what the kernel denies that user.
as_user() {
    without_skips 'skipped: without root, ' tests/support/as-user "$@"
}

# Runs tests as an ordinary user who has none of the optional programs.
as_bare_user() {
    without_skips 'skipped: (without root,|needs) ' tests/support/as-user --bare "$@"
}

# Runs tests. A test whose program is missing prints `skipped: …` and passes, which suits a developer's machine. Here that is a
# failure, unless the line matches the pattern in the first argument, or the test runs on the kernels of `tests/kernels/run`.
without_skips() {
    local excused=$1 output failed=0
    shift
    output=$(mktemp "$ci/cargo-test.XXXXXX")
    "$@" 2>&1 | tee "$output" || failed=1
    if grep -a 'skipped: ' "$output" | grep -avE -e "$excused" -e 'tests/kernels/run has one'; then
        echo "tests were skipped: see the lines above"
        failed=1
    fi
    rm "$output"
    return "$failed"
}

# Fails if a filter matches no test of a target, because a renamed test would otherwise drop out unnoticed.
check_filters() {
    local test=$1 names filter
    shift
    names=$(cargo test --locked --quiet --test="$test" -- --list)
    for filter; do
        grep -qF "$filter" <<<"$names" || {
            echo "no test of $test matches $filter: update the lists at the top of .ci/steps/tests.sh"
            return 1
        }
    done
}
