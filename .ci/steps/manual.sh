# The things that a new user sees: the lab, the examples and their schemas, the status page and the site.

# Runs the README's first command without a terminal, as a user without any rights: first as in a container, and then with namespaces.
step_lab() {
    binary
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    chmod 755 "$scratch"
    install -m 755 "$rendezvip" "$scratch/rendezvip"
    local attempt confined=$PWD/tests/support/confined
    local lab=(setpriv --reuid=nobody --regid=nogroup --clear-groups --no-new-privs
        env -i PATH="$PATH" HOME=/nonexistent NO_COLOR=1 "$scratch/rendezvip" lab)
    cd "$scratch"
    timeout 120 "$confined" "${lab[@]}" </dev/null | tee "$scratch/output"
    grep -q '^A simulated lab' "$scratch/output"
    for attempt in 1 2 3; do
        [ "$attempt" = 1 ] || echo "repeat $((attempt - 1)): the lab, after a stall"
        if timeout 600 "${lab[@]}" --script </dev/null | tee "$scratch/output"; then
            grep -q 'packets and times are real' "$scratch/output"
            return
        fi
        # The lab prints this only if all broken promises are about time, and a stall explains each.
        grep -q '^This machine stalled' "$scratch/output" || return 1
    done
    return 1
}

# Checks that the examples are valid.
step_examples() {
    binary
    local cluster
    for cluster in examples/*/; do
        echo "validate $cluster"
        "$rendezvip" validate "$cluster"
    done
    echo "validate --agent examples/node.yaml"
    "$rendezvip" validate --agent examples/node.yaml
}

# Checks that `schemas/` is what the binary writes, and that the schemas accept every example and no wrong manifest.
step_schemas() {
    binary
    rm -rf "$ci/schemas"
    mkdir "$ci/schemas"
    "$rendezvip" schema --out "$ci/schemas"
    diff --recursive --unified schemas "$ci/schemas" || {
        echo "schemas/ is stale: run \`rendezvip schema --out schemas\` and commit"
        return 1
    }
    local check="$venv/bin/check-jsonschema" file files
    "$check" --check-metaschema schemas/*.json
    mapfile -t files < <(git ls-files 'examples/**/*.yaml' 'examples/*.yaml')
    mapfile -t files < <(documents "$ci/documents" "${files[@]}")
    "$check" --schemafile schemas/manifest.json "${files[@]}"
    "$check" --output-format json --schemafile schemas/manifest.json tests/cli/cases/wrong/*.yaml >"$ci/wrong.json" || true
    for file in tests/cli/cases/wrong/*.yaml; do
        grep -qF "\"$file\"" "$ci/wrong.json" || {
            echo "the schemas accept $file, which is wrong"
            return 1
        }
    done
}

# Splits YAML files into files of one document each, because check-jsonschema accepts one per file. The first argument is the
# folder for them. Prints their paths.
documents() {
    local folder=$1
    shift
    rm -rf "$folder"
    mkdir -p "$folder"
    awk -v folder="$folder" '
        function begin() { close(out); out = folder "/" ++number ".yaml"; print out }
        FNR == 1 { begin() }
        /^---[ \t]*$/ { begin(); next }
        { print >out }
    ' "$@"
}

# Tests the status page in a browser.
step_page() {
    binary
    tests/page/run --keep "$ci/page" --binary "$rendezvip"
    tests/page/live "$rendezvip" --keep "$ci/page"
}

# Builds the manual as a site.
step_build_site() {
    conda_forge "$ci/mdbook" mdbook=0.5
    PATH=$ci/mdbook/bin:$PATH packaging/site/build "$ci/site"
}

# Follows the site's links, and searches it in a browser. Needs `tools`.
step_site() {
    step_build_site
    tests/site/run "$ci/site"
}
