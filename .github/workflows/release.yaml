# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Publishes a release for a tag such as v0.1.0: all checks, the files of `packaging/build` for both architectures, a signed statement
# of where each was built (`gh attestation verify FILE --repo OWNER/NAME`), and the container image.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  check:
    runs-on: ubuntu-24.04
    # The checks start hosts in namespaces.
    container: {image: "rust:1-bookworm", options: --privileged}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run allow_namespaces
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
      - run: .ci/run rollout
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The program contains the C library of this Debian. mmdebstrap mounts file systems.
    container: {image: "rust:1-bookworm", options: --privileged}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - name: Compare the tag with the version in Cargo.toml
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - name: Install the packagers
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends jq mmdebstrap skopeo umoci
          go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
          cargo install --locked cargo-cyclonedx@0.5.10
      - run: PATH=$PATH:$(go env GOPATH)/bin packaging/build --release 1
      - name: Run the lab with the packaged binary
        run: |
          dpkg-deb --extract target/dist/*.deb target/shipped
          target/shipped/usr/bin/rendezvip lab --script
      - name: Add the source of the C library, as its license asks
        if: matrix.runner == 'ubuntu-24.04'
        run: |
          sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources
          apt-get update
          cd target/dist
          apt-get source --download-only glibc
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/dist
  publish:
    needs: [check, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: cd dist && sha256sum rendezvip* >SHA256SUMS
      - uses: actions/attest-build-provenance@v2
        with:
          subject-path: dist/rendezvip*
      - name: Publish the image for both architectures
        run: |
          image=ghcr.io/$GITHUB_REPOSITORY:${GITHUB_REF_NAME#v}
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          for machine in x86_64 aarch64; do
            skopeo copy "oci-archive:$(ls dist/*-"$machine"-image.tar)" "docker://$image-$machine"
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes dist/*
