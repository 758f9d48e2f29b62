#!/bin/sh
# Fails if the nodes would refuse the new manifests, or could form a second cluster from them. Also
# fails if the chart's defaults would change a running cluster, or if Services would be stranded.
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
    # Invalid manifests can arrive without this check, and must not hold up their correction.
    if rendezvip validate >/dev/null 2>&1; then had_roster=$(has_roster); fi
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

# Prints the lines of `addresses-in-use` that the manifests `live` or `new` serve.
served_by() {
    mkdir "/tmp/$1"
    cat "/srv/$1/manifests.yaml" >"/tmp/$1/manifests.yaml"
    rendezvip plan "/tmp/$1" --format json | python3 /srv/new/served.py /srv/new/addresses-in-use >"/tmp/$1.lines"
    sort "/tmp/$1.lines"
}

# This check is the last one, because its help lets the operator skip all of them. It needs valid
# live manifests, because only those show which Services this release serves.
if [ -n "$had_roster" ] && [ -s /srv/new/addresses-in-use ]; then
    export LC_ALL=C
    served_by live >/tmp/before
    served_by new >/tmp/after
    comm -23 /tmp/before /tmp/after >/tmp/stranded
    comm -13 /tmp/before /tmp/after >/tmp/restored
    # The correction of a wrong range must pass, although new Services may have addresses from it.
    if [ "$(wc -l </tmp/stranded)" -gt "$(wc -l </tmp/restored)" ]; then
        echo "error: this release strands Services, because no pool would have their addresses, or list their namespaces:"
        head -n 20 /tmp/stranded | sed 's/^/  /'
        echo "  = help: keep the old addresses beside the new ones, until each Service has requested a new one with the annotation metallb.io/loadBalancerIPs"
        echo "  = help: or accept an outage: upgrade with --no-hooks, and run the command in each Service's event, which renumbers it"
        exit 1
    fi
fi
