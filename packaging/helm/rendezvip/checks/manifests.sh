#!/bin/sh
# Fails if the nodes would refuse the new manifests, or could form a second cluster from them.
set -eu
mkdir /tmp/manifests
cd /tmp/manifests

# Nodes refuse to lose all VIPs. `validate` checks that against the last commit.
if [ -e /srv/live/manifests.yaml ]; then
    cat /srv/live/manifests.yaml >manifests.yaml
    git init --quiet --initial-branch main
    git add manifests.yaml
    git -c user.name=check -c user.email=check@localhost commit --quiet --message live
fi
cat /srv/new/manifests.yaml >manifests.yaml
rendezvip validate

if [ -e /srv/live/earlier-nodes ] && ! grep -qxF '(unknown)' /srv/new/earlier-nodes &&
    grep -qvxFf /srv/new/earlier-nodes /srv/live/earlier-nodes; then
    echo "error: the declared nodes have changed, and this tool does not let the chart read the earlier ones"
    echo "  = help: set the value founded to true, so that new nodes never form a second cluster"
    exit 1
fi
