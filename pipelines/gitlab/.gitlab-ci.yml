# yaml-language-server: $schema=https://gitlab.com/gitlab-org/gitlab/-/raw/master/app/assets/javascripts/editor/schema/ci.json
include:
  - local: .gitlab/rendezvip.yml
    # The included file lists all inputs.
    inputs:
      path: .
