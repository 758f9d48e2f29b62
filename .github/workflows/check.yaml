# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Checks each pull request and each commit on main. .ci/steps.txt lists the steps.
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
jobs:
  check:
    uses: ./.github/workflows/steps.yaml
    with: {change: true, groups: check}
