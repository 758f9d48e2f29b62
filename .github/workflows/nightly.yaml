# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Checks that take too long for a pull request, or whose result changes without a commit.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  nightly:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: simulate, run: .ci/run simulate}
          - {name: simulate revisions, run: .ci/run simulate_revisions}
          - {name: simulate churn, run: .ci/run simulate_churn}
          - {name: fuzz, run: .ci/run fuzz}
          - {name: advisories, run: .ci/run advisories}
          - {name: random operations, run: .ci/run random}
          - {name: connection matrix, run: .ci/run tools && .ci/run matrix}
          - {name: false alarms, run: .ci/run tools && .ci/run false_alarms}
          - {name: many voters, run: .ci/run tools && .ci/run many_voters}
          - {name: ordinary user, run: .ci/run tools && .ci/run user_all}
          - {name: no optional programs, run: .ci/run tools && .ci/run user_bare}
          - {name: container rights, run: .ci/run confined}
          - {name: rollout, run: .ci/run tools && .ci/run rollout}
          - {name: two hosts, run: .ci/run tools && .ci/run two_hosts}
          - {name: migration, run: .ci/run tools && .ci/run migration}
          - {name: comparison, run: .ci/run tools && .ci/run comparison}
          - {name: replication, run: .ci/run tools && .ci/run replication}
          - {name: first pool, run: .ci/run tools && .ci/run first_pool}
          - {name: from init, run: .ci/run tools && .ci/run from_init}
          - {name: push rule, run: .ci/run tools && .ci/run push_rule}
          - {name: kubernetes services, run: .ci/run tools && .ci/run services}
          - {name: kubernetes random changes, run: .ci/run tools && .ci/run random_services}
          - {name: kubernetes roster, run: .ci/run tools && .ci/run roster}
          - {name: kubernetes helm, run: .ci/run tools && .ci/run helm}
          - {name: kubernetes random helm, run: .ci/run tools && .ci/run random_helm}
          - {name: kubernetes helm upgrade, run: .ci/run tools && .ci/run helm_upgrade}
          - {name: kubernetes api address, run: .ci/run tools && .ci/run api_address}
          - {name: kubernetes cni, run: .ci/run tools && .ci/run cni}
          - {name: kubernetes ipvs, run: .ci/run tools && .ci/run ipvs}
          - {name: release build, run: .ci/run release_build}
          - {name: sbom, run: .ci/run tools && .ci/run sbom}
          - {name: workflows, run: .ci/run tools && .ci/run workflows}
          - {name: site, run: .ci/run tools && .ci/run site}
          - {name: old kernels, run: .ci/run tools && tests/kernels/run}
          - {name: machines, run: tests/machines/run}
          - {name: arm64, run: .ci/run arm64}
    runs-on: ubuntu-24.04
    # Some checks start hosts in namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged
      volumes:
        # The tests keep containerd's overlays here, and these cannot be on the container's own overlay.
        - /var/tmp
        - /lib/modules:/lib/modules:ro
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          # `tests/support/released` builds earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run allow_namespaces
      - if: contains(fromJSON('["advisories", "from init", "workflows", "site", "arm64"]'), matrix.name) || startsWith(matrix.name, 'kubernetes')
        uses: mamba-org/setup-micromamba@v2
      - if: matrix.name == 'kubernetes cni'
        name: Let the packet filter see bridged pods
        run: apt-get update && apt-get install --yes kmod && modprobe br_netfilter
      - run: ${{ matrix.run }}
      - if: matrix.name == 'site'
        uses: actions/upload-artifact@v4
        with:
          name: manual
          path: target/ci/site/book
      - if: failure() && matrix.name == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: .fuzz/artifacts
          include-hidden-files: true
      - if: failure() && matrix.name == 'random operations'
        uses: actions/upload-artifact@v4
        with:
          name: random-operations
          path: target/tmp/random
      - if: failure() && matrix.name == 'comparison'
        uses: actions/upload-artifact@v4
        with:
          name: comparison
          path: target/ci/comparison
      - if: failure() && matrix.name == 'replication'
        uses: actions/upload-artifact@v4
        with:
          name: replication
          path: target/ci/replication
