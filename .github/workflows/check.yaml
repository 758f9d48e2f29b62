# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Checks each pull request and each commit on main. `.ci/run` does the same on your own machine.
name: check
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
defaults:
  run:
    shell: bash
jobs:
  tests:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: all, run: .ci/run}
          - {name: long networks, run: .ci/run tools && .ci/run long_networks}
          - {name: long scenarios, run: .ci/run long_scenarios}
    runs-on: ubuntu-24.04
    # The checks start hosts in namespaces.
    container: {image: "rust:1.95-bookworm", options: --privileged}
    # Without a cache, `tests/support/released` adds up to half an hour on two cores.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run allow_namespaces
      - uses: mamba-org/setup-micromamba@v2
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
      # `tests/support/released` builds earlier releases from the history, and they never change.
      - uses: actions/cache@v4
        with:
          path: target/released
          key: released-${{ hashFiles('tests/support/released') }}
      - run: ${{ matrix.run }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs of ${{ matrix.name }}
          path: target/ci/log
  step:
    strategy:
      fail-fast: false
      matrix:
        step: [doc, fuzz_build, msrv]
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/run ${{ matrix.step }}
