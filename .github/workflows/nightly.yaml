# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Checks that take too long for a pull request, or whose result changes without a commit.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    uses: ./.github/workflows/steps.yaml
    with: {groups: nightly}
