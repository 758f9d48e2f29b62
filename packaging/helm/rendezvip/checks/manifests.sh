#!/bin/sh
# Fails if the nodes would refuse the new manifests, or could form a second cluster from them. Also
# fails if the chart's defaults would change a running cluster.
set -eu
mkdir /tmp/manifests
cd /tmp/manifests

has_roster() {
    if rendezvip validate | grep -q '^fine: .*, nodes from Kubernetes,'; then echo yes; else echo no; fi
}
had_roster=

# Nodes refuse to lose all VIPs. `validate` checks that against the last commit.
if [ -e /srv/live/manifests.yaml ]; then
    cat /srv/live/manifests.yaml >manifests.yaml
    had_roster=$(has_roster)
    git init --quiet --initial-branch main
    git add manifests.yaml
    git -c user.name=check -c user.email=check@localhost commit --quiet --message live
fi
cat /srv/new/manifests.yaml >manifests.yaml
rendezvip validate

if [ -n "$had_roster" ] && [ "$had_roster" != "$(has_roster)" ] && [ -e /srv/new/uses-defaults ]; then
    earlier=partition=strict,cluster.placement=balanced
    [ "$had_roster" = no ] || earlier=partition=available,cluster.placement=rendezvous
    echo "error: these values switch between declared nodes and nodes from Kubernetes, whose defaults differ"
    echo "  = help: if you mean to switch, set both values; their defaults so far were $earlier"
    exit 1
fi

earlier_nodes() {
    if [ "$had_roster" = yes ] && [ "$(has_roster)" = no ]; then echo '(roster)'; fi
    if [ -e /srv/live/earlier-nodes ]; then cat /srv/live/earlier-nodes; fi
}

if ! grep -qxF '(unknown)' /srv/new/earlier-nodes && earlier_nodes | grep -qvxFf /srv/new/earlier-nodes; then
    echo "error: the declared nodes have changed, and this tool does not let the chart read the earlier ones"
    echo "  = help: set the value founded to true, so that new nodes never form a second cluster"
    exit 1
fi
