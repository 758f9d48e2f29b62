# Checks of the source and its dependencies that run no test.

step_fmt() {
    cargo fmt --check
}

step_clippy() {
    cargo clippy --locked --workspace --all-targets --features kubernetes -- -D warnings
}

# Fails if the tests give a dependency of the program more features. All crates above it would then be compiled twice.
step_features() {
    local program tests different
    program=$(features --edges normal --package rendezvip)
    tests=$(features --edges normal,dev)
    different=$(comm -23 <(echo "$program") <(echo "$tests"))
    [ -z "$different" ] || {
        echo "the tests enable more features of these crates; enable them for the program too, as Cargo.toml does for rand:"
        echo "$different"
        return 1
    }
}

# Lists the dependencies with their features.
features() {
    cargo tree --locked --quiet --edges no-proc-macro --no-dedupe --prefix none --format '{p} {f}' "$@" | sort --unique
}

# Lints all scripts, and checks the types of those that are not tests.
step_lint() {
    local file python=() shell=()
    while read -r file; do
        case $(head -n 1 "$file" | tr -d '\0') in
            '#!'*python3) python+=("$file") ;;
            '#!'*sh) shell+=("$file") ;;
            *) case $file in *.py) python+=("$file") ;; esac ;;
        esac
    done < <(git ls-files --cached -- ':!*.rs' ':!*.md' ':!*.yaml' ':!*.yml' ':!*.json')
    "$venv/bin/ruff" check --no-cache "${python[@]}"
    # The parts of `.ci/run` share their variables, so they are checked through the script that sources them.
    "$venv/bin/shellcheck" --external-sources --check-sourced "${shell[@]}"
    mapfile -t python < <(printf '%s\n' "${python[@]}" | grep -v '^tests/')
    "$venv/bin/mypy" --cache-dir "$ci/mypy" "${python[@]}"
}

# The crates are not published. Their documentation is for contributors, so it includes private items and may link to them.
step_doc() {
    RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' cargo doc --locked --workspace --no-deps --document-private-items --keep-going
}

# Checks the expressions and scripts in the workflows, because a release's workflow runs too rarely to show mistakes. Needs `tools`.
step_workflows() {
    conda_forge "$ci/actionlint" actionlint
    "$ci/actionlint/bin/actionlint" -shellcheck "$venv/bin/shellcheck"
}

# Checks all targets with the oldest Rust that Cargo.toml promises.
step_msrv() {
    step_msrv_toolchain
    CARGO_TARGET_DIR=$ci/msrv cargo check --locked --workspace --all-targets
}

# Installs the oldest supported Rust by rustup, or else from conda-forge, and puts it first in PATH.
step_msrv_toolchain() {
    local version prefix
    version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    prefix=$ci/rust-$version
    if [ ! -x "$prefix/bin/cargo" ]; then
        if rustup toolchain install --no-self-update --profile minimal "$version"; then
            prefix=$(rustup run "$version" rustc --print sysroot)
        else
            micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "rust=$version"
        fi
    fi
    export PATH=$prefix/bin:$PATH
    rustc --version | grep -F "rustc $version."
}

# Checks the licenses and sources of all dependencies against deny.toml.
step_deny() {
    cargo_deny --locked check licenses bans sources
}

# Separate from `deny`, because a new advisory is not the fault of a pull request.
step_advisories() {
    getent hosts github.com >/dev/null || skip "this machine cannot resolve github.com, which has the database of advisories"
    cargo_deny --locked check advisories
}

# Runs cargo-deny from conda-forge, because compiling it would take minutes.
cargo_deny() {
    conda_forge "$ci/deny" cargo-deny=0.19.0
    "$ci/deny/bin/cargo-deny" "$@"
}
