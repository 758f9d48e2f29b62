# Sums up a whole run from the logs of its steps.

# Sums up a whole run, and fails if a step did. Viewers cut long logs, so it repeats the reason for each failure.
summary() {
    local marker step bad=()
    for marker in "$log"/*.failed; do
        [ -e "$marker" ] || continue
        step=$(basename "$marker" .failed)
        bad+=("$step")
        echo "the end of $step:"
        tail -n 30 "$log/$step" | cut -c 1-400 | sed 's/^/  /'
    done
    if [ ${#bad[@]} -gt 0 ]; then
        reasons 40
        echo "in short:"
        reasons 2
        echo "failed steps: ${bad[*]}"
    else
        echo "all steps passed"
    fi
    # Tests that missed a time limit while the machine stalled (`tests/lab/netns/support/repeats.rs`).
    grep -aohE 'repeat [0-9]+: .*' "$log"/{networks,promises,privileges,lab,comparison_sample} | awk '{print} END {print "repeated tests: " NR}' || true
    result_lines | awk '{passed += $4; failed += $6} END {printf "%d passed, %d failed\n", passed, failed}'
    [ ${#bad[@]} -eq 0 ]
}

# Prints so many lines of each panic of the failed tests, and none of tests that panic on purpose. A test that runs itself
# again in a namespace panics twice; the inner run comes first.
reasons() {
    local file
    for file in "$log"/{units,simulations,networks,promises,privileges}; do
        [ -e "$file" ] || continue
        awk -v most="$1" '
            FNR == NR { if (/^failures:$/) list = 1; else if (/^test result:/) list = 0; else if (list && /^    [^ ]+$/) failed[$1]; next }
            match($0, /^thread .[^ ]+. .*panicked at /) { name = $2; gsub(/\047/, "", name); left = name in failed ? most : 0 }
            left > 0 { print "  " substr($0, 1, 400); left-- }
        ' "$file" "$file"
    done
}

# The summary lines of `cargo test`. Some tests run themselves again in a namespace. The summary of such a run has one test and
# says that others were filtered out. It does not count.
result_lines() {
    cat "$log"/{units,simulations,networks,promises} 2>/dev/null | grep -a '^test result: ' | awk '$4 + $6 > 1 || / 0 filtered out/' || true
}
