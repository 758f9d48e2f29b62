# yaml-language-server: $schema=https://json.schemastore.org/github-workflow.json
# Posts the plan to each pull request, and the result after its merge. The runner needs no access to the nodes.
# You may edit this file: `rendezvip init --update` keeps your changes.
name: rendezvip
on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:
  # With `rollout.after`, these runs finish the reports of commits that a site loads later.
  # schedule: [{cron: "*/10 * * * *"}]
env:
  # The directory of the manifests, as in `source.git.path` on the nodes.
  DIR: .
  # Kinds of risk that fail the check instead of the default ones, or `none`. `rendezvip plan --help` lists them.
  FAIL_ON: ""
  # Time limit for the result after a push.
  WAIT: 2m
  # A cluster is judged this long after it loaded the commit. Raise it for services that start slowly.
  SETTLE: 30s
  # rendezvip reads only clones in these formats.
  GIT_DEFAULT_HASH: sha1
  GIT_DEFAULT_REF_FORMAT: files
  # If the nodes write their status to another repository: its URL, and a token that can read it.
  # STATUS_URL: https://git.example/team/vips-status.git
  # STATUS_READ_TOKEN: ${{ secrets.STATUS_READ_TOKEN }}
jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    permissions:
      contents: read
      pull-requests: write
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: python3 -Bu .rendezvip/job.py plan
        env:
          GITHUB_TOKEN: ${{ github.token }}
  report:
    if: github.event_name != 'pull_request' && github.ref_name == 'main'
    runs-on: ubuntu-latest
    permissions:
      # Gitea 1.26 requires write access to the contents for a commit's status.
      contents: write
      pull-requests: write
      statuses: write
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: python3 -Bu .rendezvip/job.py report
        env:
          GITHUB_TOKEN: ${{ github.token }}
