# Runs steps in the foreground or the background, and keeps their logs.

# Begins a whole run, with no logs and no steps in the background.
begin() {
    rm -rf "$log"
    mkdir "$log"
    sessions=()
    # An interrupted run must not leave its background steps behind. kill fails if one has ended or none is left, which is harmless.
    trap 'kill -- "${sessions[@]/#/-}" 2>/dev/null || true' EXIT
}

# Runs steps one after the other. Each is a process of its own, so that `set -e` works in it, and the next step runs even if
# it fails.
steps() {
    local step began
    for step; do
        began=$SECONDS
        echo "=== $step"
        if bash "$0" "$step" 2>&1 | tee "$log/$step"; then
            echo "=== $step took $((SECONDS - began)) s"
        else
            echo "=== $step FAILED after $((SECONDS - began)) s"
            touch "$log/$step.failed"
        fi
    done
}

# Starts `beside` or `when_idle` with its steps in the background, in a session of its own (sched(7), autogroups).
start() {
    setsid bash "$0" "$@" >"$ci/background-${#sessions[@]}" 2>&1 &
    sessions+=($!)
}

# Waits for the steps in the background, and prints their output.
finish() {
    local number
    for number in "${!sessions[@]}"; do
        wait "${sessions[number]}"
        cat "$ci/background-$number"
    done
    sessions=()
}

# Runs steps with half of the CPU time, however many threads the other steps have. Call it through `start`.
step_beside() {
    steps "$@"
}

# Runs steps in the CPU time that no other process wants. Call it through `start`, because it lowers its session's share.
step_when_idle() {
    [ ! -e /proc/self/autogroup ] || echo 19 >/proc/self/autogroup
    chrt --idle --pid 0 $$
    steps "$@"
}
