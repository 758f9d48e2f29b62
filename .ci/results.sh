# Runs steps, and keeps their results in the directory `results`: the output in STEP.log, and a row of the table in STEP.result.

# The exit code of a step that cannot run on this machine, as in Automake.
SKIPPED=77

# Ends a step that cannot run on this machine. Only the gate accepts that.
skip() {
    echo "$*"
    exit "$SKIPPED"
}

# Runs steps one at a time. Each is a process of its own, so that `set -e` works in it, and the next step runs even if it fails.
run_steps() {
    local step commit began code result reason
    mkdir -p "$results"
    for step; do
        commit=$(git describe --always --dirty --exclude '*' 2>/dev/null || echo unknown)
        began=$SECONDS code=0 reason=''
        echo "=== $step"
        # An interrupted step must not keep its earlier result.
        rm -f "$results/$step.result"
        bash .ci/run "$step" </dev/null 2>&1 | tee "$results/$step.log" || code=$?
        if [ "$code" = 0 ]; then
            result=passed
        elif [ "$code" = "$SKIPPED" ] && [ "$results" = "$gate" ]; then
            result=skipped reason=$(tail -n 1 "$results/$step.log")
        else
            result=FAILED reason=$results/$step.log
        fi
        echo "$result $commit $((SECONDS - began)) $reason" >"$results/$step.result"
        echo "=== $step $result after $((SECONDS - began)) s"
    done
}

has_passed() {
    grep -qs '^passed ' "$results/$1.result"
}

# Explains each failure, and prints a table of the steps. Fails if a step has failed or has no result.
report() {
    local step
    for step; do
        if grep -qs '^FAILED ' "$results/$step.result"; then
            explain_failure "$step"
        fi
    done
    echo
    table "$@" || { count_tests; return 1; }
    count_tests
}

# Viewers cut long logs, so the end of a run repeats the panics and the last lines of each failed step.
explain_failure() {
    echo "--- $1 failed:"
    {
        grep -a -A 12 -m 5 'panicked at' "$results/$1.log" || true
        tail -n 20 "$results/$1.log"
    } | cut -c 1-400 | sed 's/^/  /'
}

table() {
    local step result commit seconds reason status=0 row='%-20s %-8s %-15s %7s  %s\n'
    # shellcheck disable=SC2059 # The heading and the rows share one format.
    {
        printf "$row" STEP RESULT COMMIT SECONDS REASON
        for step; do
            result='not run' commit='' seconds='' reason=''
            [ ! -e "$results/$step.result" ] || read -r result commit seconds reason <"$results/$step.result"
            printf "$row" "$step" "$result" "$commit" "$seconds" "$reason"
            [ "$result" = passed ] || [ "$result" = skipped ] || status=1
        done
    }
    return "$status"
}

# Lists the tests that missed a time limit while the machine stalled (`tests/lab/netns/support/repeats.rs`), and adds up the
# results of all calls of `cargo test`.
count_tests() {
    cat "$results"/*.log 2>/dev/null | awk '
        match($0, /repeat [0-9]+: .*/) { print substr($0, RSTART); repeated++ }
        /^test result: / { passed += $4; failed += $6 }
        END { printf "repeated tests: %d\n%d passed, %d failed\n", repeated, passed, failed }' || true
}
