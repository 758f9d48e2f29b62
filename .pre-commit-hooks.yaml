# Hooks for https://pre-commit.com. docs/pipelines.md shows the same hooks without a clone of this repository. They run the
# installed `rendezvip`; `args` is the directory of the manifests, by default the whole repository.
- id: rendezvip-validate
  name: rendezvip validate
  description: All manifests are valid, as a node would judge them.
  entry: rendezvip validate
  args: [.]
  language: system
  always_run: true # Also after a deletion.
  pass_filenames: false
- id: rendezvip-render
  name: rendezvip render --check
  description: placement.lock.yaml says where the manifests put every VIP.
  entry: rendezvip render --check
  args: [.]
  language: system
  always_run: true # Also after a deletion.
  pass_filenames: false
