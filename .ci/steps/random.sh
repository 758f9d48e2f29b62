# Searches for unknown faults: simulations, random operations and fuzzing.

# Simulates both kinds of faults for each cluster size. A seed also draws the cluster, so each day has SIMULATE_RUNS new
# seeds of SIMULATE_HOURS. All runs take place, so that one finding hides no other. The binary is optimised and has
# the debug assertions, unless SIMULATE_BINARY names another.
#
# A run passes despite findings only if the simulator recognises the cause of an open fault in each (docs/internals/evidence.md).
step_simulate() {
    local day=${SIMULATE_SEED:-$(date -u +%Y%m%d)} results=$target/simulate.txt faults nodes run output status=0
    [ -n "${SIMULATE_BINARY-}" ] ||
        CARGO_TARGET_DIR=$ci/simulator CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS=true CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS=true \
            cargo build --locked --quiet --release
    : > "$results"
    for faults in ${SIMULATE_FAULTS:-everyday all}; do
        for nodes in ${SIMULATE_NODES:-2 3 4 5}; do
            for run in $(seq "${SIMULATE_RUNS:-20}"); do
                if ! output=$("${SIMULATE_BINARY:-$ci/simulator/release/rendezvip}" simulate --faults "$faults" --nodes "$nodes" \
                    --hours "${SIMULATE_HOURS:-0.5}" --seed $((day * 10000 + nodes * 1000 + run))); then
                    echo "FAILED: run $run of $nodes nodes with $faults faults"
                    echo "$output"
                    grep -q '^each finding has the cause of an open fault' <<<"$output" || status=1
                fi
                echo "$output" >> "$results"
            done
        done
    done
    # The first 35 columns of a result name the finding.
    awk '
        /^seed / { runs++ }
        /BROKEN/ { count["FAILED runs: " substr($0, 1, 35)]++ }
        /^each finding has/ { count[$0 ": "]++ }
        /^needless moves/ { moves += $5; overlaps += $7 }
        END {
            printf "%d runs; %d needless moves in %d overlaps, %.1f per 100\n", runs, moves, overlaps, overlaps ? 100 * moves / overlaps : 0
            for (finding in count) print finding count[finding]
        }' "$results"
    return "$status"
}

# Simulates holds, undos and reverts while hosts are off or lack git.
step_simulate_revisions() {
    SIMULATE_FAULTS=revisions SIMULATE_NODES='2 3 4' step_simulate
}

# Simulates hosts that come and go. `--nodes` is the maximum, and large clusters cost much more CPU time.
step_simulate_churn() {
    SIMULATE_FAULTS=churn SIMULATE_NODES=${SIMULATE_NODES:-2 3 5 15} SIMULATE_RUNS=${SIMULATE_RUNS:-6} \
        SIMULATE_HOURS=${SIMULATE_HOURS:-0.25} step_simulate
}

# Four episodes of random operations on real daemons, as an ordinary user.
step_random_sample() {
    check_filters random few_episodes
    as_user cargo test --test=random -- --ignored few_episodes
}

# Performs random operations on real daemons for RANDOM_SECONDS, with new seeds each day. Also runs the scripts of earlier
# findings, and the tests of the rules.
step_random() {
    released_binaries
    RANDOM_SEED=${RANDOM_SEED:-$(date -u +%Y%m%d)0000} RANDOM_SECONDS=${RANDOM_SECONDS:-3600} cargo_test --test=random -- --ignored --nocapture
}

# The fuzz targets are a workspace of their own, which `cargo test` does not compile.
step_fuzz_build() {
    fuzz build
}

# Runs each fuzz target for FUZZ_SECONDS.
step_fuzz() {
    local file
    seed_manifests
    for file in .fuzz/fuzz_targets/*.rs; do
        fuzz run "$(basename "$file" .rs)" -- -max_total_time="${FUZZ_SECONDS:-600}"
    done
}

# Random bytes rarely form a valid manifest, so that target starts from the examples. Each example becomes one file.
seed_manifests() {
    local example corpus=.fuzz/corpus/manifest
    mkdir -p "$corpus"
    cp examples/node.yaml "$corpus"
    for example in examples/*/; do
        find "$example" -name '*.yaml' -exec sed '1i ---' {} \; >"$corpus/$(basename "$example").yaml"
    done
}

# The parsers are safe Rust. Without a sanitizer, the stable compiler is enough.
fuzz() {
    cargo_tool cargo-fuzz@0.13.2
    cargo fuzz "$1" --fuzz-dir .fuzz --dev --sanitizer none "${@:2}"
}
