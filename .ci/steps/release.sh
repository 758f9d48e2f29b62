# The files of a release.

# Tries each file of the release as its users do.
step_packages() {
    release
    tests/packages/run "$ci/release" "$ci/newer" "$ci/rollout"
}

# Builds the files of a release except the SBOM, and the packages of a later version.
release() {
    binary
    export PATH=$venv/bin:$PATH
    rm -rf "$ci/release" "$ci/newer"
    # The archives of updates change daily, and a mirror that lags behind is not the fault of a change. `helm` builds the image with them.
    packaging/build --program "$rendezvip" --release 1 --point-release --out "$ci/release" deb rpm archive image chart
    packaging/build --program "$rendezvip" --release 2 --out "$ci/newer" deb rpm
}

# Checks the size of the release's binary, which `init` copies into repositories, and runs its lab.
step_release_build() {
    local bytes
    optimised
    bytes=$(stat --format=%s "$RENDEZVIP_BINARY")
    [ "$bytes" -le 40000000 ] || {
        echo "the release's binary has $bytes bytes, but may have at most 40 MB"
        return 1
    }
    "$RENDEZVIP_BINARY" lab --script
}

# Checks the release's list of components. It is not part of `packages`, because its tool has to be compiled. Needs `tools`.
step_sbom() {
    binary
    cargo_tool cargo-cyclonedx@0.5.10
    rm -rf "$ci/sbom"
    packaging/build --program "$rendezvip" --out "$ci/sbom" sbom
    jq --exit-status '["glibc", "libgit2-sys", "libz-sys", "foca"] - [.components[].name] == []' "$ci/sbom/"*.cdx.json
}
