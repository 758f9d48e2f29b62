# Posts the plan to each merge request, and the result after its merge. For GitLab 17 and newer.
# A job's own token cannot write comments, so add two project access tokens with the scope `api` as masked CI/CD variables:
#   GITLAB_TOKEN         role Reporter, not protected: writes the comments
#   GITLAB_STATUS_TOKEN  role Maintainer, protected: sets the status of commits on the protected branch
# If the nodes write their status to another repository, add the variables STATUS_URL and STATUS_READ_TOKEN.
# With `rollout.after`, add a pipeline schedule. It finishes the reports of commits that a site loads later.
spec:
  inputs:
    image:
      description: An image with git and python3
      default: python:3
    path:
      description: The directory of the manifests, as in `source.git.path` on the nodes
      default: .
    fail-on:
      description: Kinds of risk that fail the job instead of the default ones, or `none`; `rendezvip plan --help` lists them
      default: ""
    plan-stage:
      default: test
    wait-stage:
      default: deploy
    wait-timeout:
      description: Time limit for the result after a merge
      default: 5m
    settle:
      description: A cluster is judged this long after it loaded the commit. Raise it for services that start slowly
      default: 30s
---
rendezvip-plan:
  stage: $[[ inputs.plan-stage ]]
  image: $[[ inputs.image ]]
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  variables:
    DIR: $[[ inputs.path ]]
    FAIL_ON: $[[ inputs.fail-on ]]
    GIT_DEPTH: 0
    # rendezvip reads only clones in these formats.
    GIT_DEFAULT_HASH: sha1
    GIT_DEFAULT_REF_FORMAT: files
  script:
    - python3 -Bu .rendezvip/job.py plan
  artifacts:
    when: always
    paths: [plan.md]
    expose_as: rendezvip plan
    reports:
      codequality: gl-code-quality-report.json

rendezvip-report:
  stage: $[[ inputs.wait-stage ]]
  image: $[[ inputs.image ]]
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH && $CI_PIPELINE_SOURCE =~ /^(push|schedule|web)$/
  variables:
    DIR: $[[ inputs.path ]]
    FAIL_ON: $[[ inputs.fail-on ]]
    WAIT: $[[ inputs.wait-timeout ]]
    SETTLE: $[[ inputs.settle ]]
    GIT_DEPTH: 0
    # rendezvip reads only clones in these formats.
    GIT_DEFAULT_HASH: sha1
    GIT_DEFAULT_REF_FORMAT: files
  script:
    - python3 -Bu .rendezvip/job.py report
