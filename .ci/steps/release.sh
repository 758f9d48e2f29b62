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

# Builds the Debian package as a release does, and checks the size of its binary, which `init` copies into repositories.
step_release_build() {
    local out=$ci/release-build bytes
    rm -rf "$out"
    PATH=$venv/bin:$PATH packaging/build --out "$out" deb
    dpkg-deb --extract "$out/"*.deb "$out/files"
    bytes=$(stat --format=%s "$out/files/usr/bin/rendezvip")
    echo "the package's binary has $bytes bytes, and may have 40 MB"
    [ "$bytes" -le 40000000 ]
    try_installed "$out/files/usr/bin/rendezvip"
}

# Installs the last commit as a user does who has no clone. Cargo alone must strip this binary.
step_cargo_install() {
    rm -rf "$ci/installed"
    CARGO_TARGET_DIR=$ci/install-build cargo install --quiet --locked --git "file://$PWD" --root "$ci/installed" rendezvip
    if readelf --sections "$ci/installed/bin/rendezvip" | grep -F .symtab; then
        echo "the binary is not stripped: see [profile.release] in Cargo.toml"
        return 1
    fi
    try_installed "$ci/installed/bin/rendezvip"
}

# Runs the lab with a binary, outside the clone and without root: its script, and then a copy of an example.
try_installed() {
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    install -m 755 "$1" "$scratch/rendezvip"
    cp -R examples/minimal-lab "$scratch/vips"
    chmod -R a+rX "$scratch"
    cd "$scratch"
    local lab=(setpriv --reuid=nobody --regid=nogroup --clear-groups --no-new-privs
        env -i PATH=/usr/bin:/bin HOME=/nonexistent NO_COLOR=1 ./rendezvip lab)
    "${lab[@]}" --script </dev/null
    "${lab[@]}" vips </dev/null
}

# Checks the release's list of components. It is not part of `packages`, because its tool has to be compiled. Needs `tools`.
step_sbom() {
    binary
    cargo_tool cargo-cyclonedx@0.5.10
    rm -rf "$ci/sbom"
    packaging/build --program "$rendezvip" --out "$ci/sbom" sbom
    jq --exit-status '["glibc", "libgit2-sys", "libz-sys", "foca"] - [.components[].name] == []' "$ci/sbom/"*.cdx.json
}
