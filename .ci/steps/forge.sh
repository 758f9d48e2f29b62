# The pipelines, and a real forge.

# Checks the pipelines against the schemas of the forges, tries their retries, and runs the pre-commit hooks.
step_pipelines() {
    binary
    local check="$venv/bin/check-jsonschema" parts
    "$check" --builtin-schema vendor.github-workflows pipelines/github/workflow.yaml pipelines/gitea/workflow.yaml .github/workflows/*.yaml
    mapfile -t parts < <(documents "$ci/pipelines" pipelines/gitlab/templates/rendezvip/template.yml)
    "$check" --builtin-schema vendor.gitlab-ci "${parts[@]}" pipelines/gitlab/.gitlab-ci.yml
    python3 -c 'compile(open("pipelines/comment.py").read(), "comment.py", "exec")'
    python3 -B tests/forge/retries.py
    sh -n pipelines/hooks/pre-receive
    "$venv/bin/pre-commit" validate-manifest .pre-commit-hooks.yaml
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    git clone --quiet . "$scratch/rendezvip"
    cp -R examples/minimal-lab "$scratch/vips"
    cd "$scratch/vips"
    git init --quiet
    "$rendezvip" render . >/dev/null
    git add .
    export PATH=${rendezvip%/*}:$PATH PRE_COMMIT_HOME=$scratch/cache
    "$venv/bin/pre-commit" try-repo "$scratch/rendezvip" --all-files
    sed -i 's/^spec:$/spec: {}/' pools/web.yaml
    if "$venv/bin/pre-commit" try-repo "$scratch/rendezvip" rendezvip-validate --all-files; then
        echo "a pool without addresses got past pre-commit"
        return 1
    fi
}

# Runs the Gitea workflow on a real Gitea, for pull requests to real clusters.
step_forge() {
    binary
    gitea
    rm -rf "$ci/forge"
    tests/forge/run "$rendezvip" "$ci/gitea/bin" --keep "$ci/forge"
}

# Goes from empty hosts and an empty Gitea to served VIPs, and undoes a harmful merge while Gitea is down.
step_from_init() {
    binary
    gitea
    rm -rf "$ci/from-init"
    PATH=$venv/bin:$PATH tests/forge/run "$rendezvip" "$ci/gitea/bin" --hosts "$ci/rollout" --keep "$ci/from-init"
}

# Lets a real Gitea refuse the status, until a real Prometheus alerts.
step_push_rule() {
    binary
    gitea
    tests/forge/run "$rendezvip" "$ci/gitea/bin" --only push_rule --keep "$ci/push-rule"
}

# Two teams in one repository, on a real Gitea.
step_borders() {
    binary
    gitea
    rm -rf "$ci/borders"
    tests/forge/run "$rendezvip" "$ci/gitea/bin" --only borders --keep "$ci/borders"
}
