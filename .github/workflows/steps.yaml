# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Runs groups of .ci/steps.txt, with a machine for each step. The other workflows call this one.
name: steps
on:
  workflow_call:
    inputs:
      groups:
        description: The names of the groups, separated by spaces.
        type: string
        required: true
      change:
        description: Whether a further machine runs `.ci/run`, which has the checks for a change.
        type: boolean
        default: false
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        env:
          WANTED: ${{ inputs.groups }}
          CHANGE: ${{ inputs.change }}
        run: |
          steps=$(.ci/run list "$WANTED" | jq -cRn --argjson change "$CHANGE" '[inputs] + if $change then ["change"] else [] end')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"
  step:
    name: ${{ matrix.step }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    # The checks start hosts in namespaces.
    container:
      image: rust:1.100-bookworm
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
      - uses: mamba-org/setup-micromamba@v2
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: tools
          save-if: ${{ matrix.step == 'change' }}
      # Earlier releases never change, and building them takes up to half an hour on two cores.
      - uses: actions/cache@v4
        with:
          path: target/released
          key: released-${{ hashFiles('tests/support/released') }}
      - if: matrix.step == 'cni'
        name: Let the packet filter see bridged pods
        run: apt-get update && apt-get install --yes kmod && modprobe br_netfilter
      - if: matrix.step == 'change'
        run: .ci/run
      - if: matrix.step != 'change'
        run: .ci/run tools && .ci/run ${{ matrix.step }}
      - if: matrix.step == 'site'
        uses: actions/upload-artifact@v4
        with:
          name: manual
          path: target/ci/site/book
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs of ${{ matrix.step }}
          include-hidden-files: true
          if-no-files-found: ignore
          path: |
            .fuzz/artifacts
            target/ci/comparison
            target/ci/log
            target/ci/ready
            target/ci/replication
            target/ci/stateful
            target/tmp/random
