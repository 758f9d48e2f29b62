# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Publishes a release for a tag such as v0.1.0: all checks, the files of `packaging/build` for both architectures, a signed statement
# of where each was built (`gh attestation verify FILE --repo OWNER/NAME`), and the image and the chart in the
# registry of the repository's owner. The manual goes to GitHub Pages. The case `release` of tests/kubernetes rehearses the push.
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
  # `.ci/run gate` runs the same steps on one machine.
  check:
    uses: ./.github/workflows/steps.yaml
    with: {change: true, groups: check nightly}
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The program contains the C library of this Debian. mmdebstrap mounts file systems.
    container: {image: "rust:1.100-bookworm", options: --privileged}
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
      - run: PATH=$PATH:$(go env GOPATH)/bin packaging/build --release 1 --repository "ghcr.io/$GITHUB_REPOSITORY"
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
          name: files-${{ matrix.runner }}
          path: target/dist
  start-image:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: files-${{ matrix.runner }}
          path: dist
      - run: sudo apt-get update && sudo apt-get install --yes podman
      - name: Run the image's default command, and a plan
        run: |
          image=localhost/rendezvip:${GITHUB_REF_NAME#v}
          sudo podman load --input dist/*-image.tar
          sudo podman run --rm --pull=never --network=none "$image"
          sudo podman run --rm --pull=never --network=none --volume "$PWD/examples/minimal-lab:/vips:ro" "$image" rendezvip plan /vips
  publish:
    needs: [check, start-image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: files-*
          path: dist
          merge-multiple: true
      - run: cd dist && sha256sum rendezvip* >SHA256SUMS
      # GitHub attests the builds of a private repository only for enterprise accounts.
      - if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v2
        with:
          subject-path: dist/rendezvip*
      - name: Publish the image and the chart
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          packaging/publish dist | tee notes.md
        env:
          REGISTRY_AUTH_FILE: ${{ runner.temp }}/registry.json
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file notes.md --generate-notes dist/*
  site:
    needs: publish
    # A workflow cannot switch Pages on (CONTRIBUTING.md).
    if: ${{ github.event.repository.has_pages }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run build_site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/ci/site/book
      - id: deploy
        uses: actions/deploy-pages@v4
