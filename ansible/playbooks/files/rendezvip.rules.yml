---
# Alert rules for Prometheus. Scrape the nodes of each cluster as a job of their own.
groups:
  - name: rendezvip
    rules:
      - alert: RendezvipUnreachable
        expr: sum by (job) (up and on (job, instance) last_over_time(rendezvip_build_info[30d])) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: Prometheus reaches none of the nodes"
          description: Either all nodes are down, with all VIPs, or the network between Prometheus and the nodes is.

      - alert: RendezvipNoMajority
        # While all VIPs are served without a quorum, RendezvipTwoOwnersPossible is the only alert.
        expr: >-
          max by (job) (rendezvip_view_established) == 0
          unless on (job) (sum by (job) (rendezvip_vips_served_alone) > 0 unless on (job)
          min by (job, pool) (sum by (job, instance, pool) (rendezvip_vips{state=~"moving|refused|unowned"})) > 0)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: no majority of the nodes is connected"
          description: >-
            VIPs are down, such as those of all strict pools. `rendezvip status` lists them. Start nodes, or repair the network
            between them.

      - alert: RendezvipVipNotServed
        # A node that is cut off or has just started does not know.
        expr: >-
          min by (job, pool) (sum by (job, instance, pool) (rendezvip_vips{state=~"moving|refused|unowned"}) and on (job,
          instance) rendezvip_view_established == 1) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: no node serves {{ $value }} VIP(s) of pool {{ $labels.pool }}"
          description: Clients get no answer. `rendezvip status` on any node lists these VIPs with the reason.

      - alert: RendezvipVipUnreachable
        # Heartbeats may use another network, so the node counts as alive.
        expr: max by (job, pool) (rendezvip_vips_unresolved and on (job, instance) rendezvip_view_established == 1) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} VIP(s) of pool {{ $labels.pool }} do not answer other nodes"
          description: A node serves them, and another one gets no answer or a wrong one. `rendezvip status` names both. Look at the switch between them.

      - alert: RendezvipTwoOwnersPossible
        # A node serves alone, and not all of its missing peers said goodbye.
        expr: >-
          sum by (job) (rendezvip_vips_served_alone) > 0
          and on (job) (rendezvip_vips_served_alone > 0 unless on (job, instance)
          (rendezvip_members{state="left"} > 0 unless on (job, instance) rendezvip_member_down{state=~"suspect|dead"}))
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} VIP(s) are served without a majority"
          description: >-
            A node stopped answering, and `rendezvip status` names it. If it still runs, it may serve the same VIPs. Start it, or
            repair the network between the nodes.

      - alert: RendezvipTwoOwnersPossible
        # All missing peers said goodbye, so they serve nothing. A reboot usually takes less time.
        expr: >-
          sum by (job) (rendezvip_vips_served_alone) > 0
          unless on (job) (rendezvip_vips_served_alone > 0 unless on (job, instance)
          (rendezvip_members{state="left"} > 0 unless on (job, instance) rendezvip_member_down{state=~"suspect|dead"}))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} VIP(s) are served while other nodes are stopped"
          description: The stopped nodes cannot take over. `rendezvip status` names them. Start them when their maintenance is done.

      - alert: RendezvipForeignClaim
        # One stray announcement counts for 30 s. A host that answers now and then must not resolve the alert each time.
        expr: max by (job) (max_over_time(rendezvip_foreign_claims[10m]) and avg_over_time((rendezvip_foreign_claims > bool 0)[10m:15s]) > 0.1) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: another host claims {{ $value }} VIP(s)"
          description: Some clients reach that host. Remove the address there. `rendezvip status` shows its MAC address.

      - alert: RendezvipNodeDown
        # A node that keeps restarting alternates between two states, which must not restart the minute.
        expr: >-
          max by (job, node, state) (label_replace(rendezvip_member_down, "state", "dead", "state", "joining")
          and on (job, instance) rendezvip_view_established == 1) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: node {{ $labels.node }} is down"
          description: Other nodes serve its VIPs. The cluster tolerates one failure less until the node is back.

      - alert: RendezvipNotRedundant
        # The other reasons follow from the manifests. A missing node, a drain and a broken tie-breaker have their own alerts.
        expr: >-
          max by (job, pool) (rendezvip_pool_redundant{reason=~"HasStandby|NoQuorum|NoSuccessor"}) == 0
          unless on (job) ((rendezvip_member_down > 0 or rendezvip_members{state="left"} > 0)
          and on (job, instance) rendezvip_view_established == 1)
          unless on (job) rendezvip_vips_served_alone > 0
          unless on (job) ((rendezvip_draining > 0 or rendezvip_tie_armed == 0) unless on (job, instance) rendezvip_idle == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: one failure would stop pool {{ $labels.pool }}"
          description: No standby can take over. `rendezvip status` on any node gives the reason.

      - alert: RendezvipBadCable
        expr: max by (job, instance) (rendezvip_cable_loss_percent) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} loses {{ $value }} % of its packets"
          description: >-
            Its cable or switch port is bad. Other nodes serve its VIPs if they can, and the cluster tolerates one failure less
            until the cable is replaced.

      - alert: RendezvipBadLink
        # A bad cable has an alert of its own.
        expr: >-
          max by (job) (rendezvip_link_loss_percent) > 0 unless on (job) max by (job) (rendezvip_cable_loss_percent) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: up to {{ $value }} % of the packets between two nodes are lost"
          description: No VIP moves, because either node may be at fault, or a switch. `rendezvip status` names both nodes.

      - alert: RendezvipPathDown
        expr: rendezvip_path_down == 1 unless on (job, instance) rendezvip_idle == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} has lost one of its paths to a peer"
          description: Another path still works. `rendezvip status` names the address.

      - alert: RendezvipWaitsForWinner
        expr: rendezvip_tie_waiting == 1 unless on (job, instance) rendezvip_idle == 1 unless on (job) rendezvip_tie_won == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} serves no strict pool until its peer returns"
          description: >-
            The peer served alone and is now unreachable. Start it. If it is off and stays off,
            run `rendezvip form --nodes NAME` on the waiting node, with that node's name.

      - alert: RendezvipNotArmed
        # A node that is away or drained has an alert of its own.
        expr: >-
          min by (job) (rendezvip_tie_armed unless on (job, instance) rendezvip_idle == 1) == 0
          unless on (job) ((rendezvip_members{state!="alive"} > 0 or rendezvip_draining == 1) unless on (job, instance) rendezvip_idle == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the failure of one node may stop all VIPs"
          description: A node of the pair could not win a tie. `rendezvip status` has the reason.

      - alert: RendezvipHostDrift
        expr: rendezvip_host_drift > 0 unless on (job, instance) rendezvip_idle == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} cannot repair its host ({{ $labels.part }})"
          description: The host lacks something that the node sets up there. Run `rendezvip doctor` on it.

      - alert: RendezvipNodeStopped
        expr: max by (job) (rendezvip_members{state="left"} and on (job, instance) rendezvip_view_established == 1) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} node(s) are stopped"
          description: >-
            An upgrade takes less time. Either the daemon does not start, or somebody forgot to start it. The cluster tolerates
            one failure less for each of them.

      - alert: RendezvipNodeDrained
        expr: max by (job, instance) (rendezvip_draining) > 0 unless on (job, instance) rendezvip_idle == 1
        for: 12h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is drained"
          description: It takes no VIPs over if another node dies. `rendezvip resume` there ends the drain.

      - alert: RendezvipRefused
        # Conflicts of VIPs and refused VIPs have alerts of their own.
        expr: >-
          max by (job) (rendezvip_condition{type="Stalled"} unless on (job, instance) sum by (job, instance)
          (rendezvip_vips{state=~"conflict|refused"}) > 0 unless on (job, instance) rendezvip_idle == 1) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: a commit is refused"
          description: The previous commit stays in effect. `rendezvip status` shows the reason.

      - alert: RendezvipCommitsDelayed
        # VIPs that do not arrive have an alert of their own, and so does a node that is cut off.
        expr: >-
          count by (job) (rendezvip_condition{type="Reconciling"} == 1 and on (job, instance) rendezvip_view_established == 1
          unless on (job, instance) sum by (job, instance) (rendezvip_vips{state="moving"}) > 0) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: new commits do not reach {{ $value }} node(s)"
          description: The previous commit stays in effect. `rendezvip status` shows the reason, such as a git server that does not answer.

      - alert: RendezvipNodeFlaps
        # The counter of datagrams starts again with the daemon. A pause within the patience is no fault.
        # In a pair, each restart of the peer costs the lease too.
        expr: >-
          clamp_min(increase(rendezvip_lapses_total[30m]) - (increase(rendezvip_pauses_total[30m]) or 0 * rendezvip_lapses_total)
          - on (job) group_left () (sum by (job) (resets(rendezvip_datagrams_sent_total[30m]))
          and on (job) sum by (job, instance) (rendezvip_members) == 2 or 0 * count by (job) (rendezvip_lapses_total)), 0)
          + resets(rendezvip_datagrams_sent_total[30m]) > 2.5 unless on (job, instance) rendezvip_idle == 1
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.instance }} lost its lease or restarted {{ printf "%.0f" $value }} times within 30 minutes'
          description: Its host freezes, its network loses packets, or the daemon crashes. Run `rendezvip doctor` there, and read the daemon's log.

      - alert: RendezvipHostTooSlow
        expr: rate(rendezvip_beats_late_total[5m]) > 0.1 unless on (job, instance) rendezvip_idle == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is too busy to send its heartbeats on time"
          description: A longer delay costs the node its VIPs. Run `rendezvip doctor` there.

      - alert: RendezvipServiceNotServed
        # Addresses in a pool have an alert of their own. The cluster is ready while another load balancer is in charge.
        # If no node has a lease, as in a pair with one host down, the finding decides. A node without a view has no count.
        expr: >-
          min by (job) (rendezvip_services{state="unserved"} and on (job, instance) rendezvip_lease_held == 1
          and on (job, instance) rendezvip_condition{type="Ready"} == 0
          unless on (job, instance) rendezvip_vips{state=~"moving|refused|unowned"} > 0) > 0
          or ((min by (job) (rendezvip_services{state="unserved"} > 0 and on (job, instance) rendezvip_finding{reason="ServiceUnserved"})
          or min by (job) (rendezvip_finding{reason="ServiceUnserved"})) unless on (job) rendezvip_lease_held == 1)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: no node serves the address of {{ $value }} Service(s)"
          description: Clients get no answer. `rendezvip status` lists the Services, and `kubectl describe service` has the remedy.

      - alert: RendezvipServicePending
        expr: min by (job) (rendezvip_services{state="pending"} and on (job, instance) rendezvip_lease_held == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} Service(s) have no address"
          description: Run `rendezvip status` to list them. `kubectl describe service` has the cause and the remedy.

      - alert: RendezvipPoolFull
        # A pool with one address, or with only reserved ones, is full by design.
        expr: >-
          max by (job, pool, family) (rendezvip_pool_addresses{state="free"} and on (job, instance) rendezvip_lease_held == 1) == 0
          and on (job, pool, family) rendezvip_pool_addresses{state="used"} > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: pool {{ $labels.pool }} has no free {{ $labels.family }} address"
          description: The next Service gets no address from this pool. Add addresses to it, or delete unused Services.

      - alert: RendezvipNeedsAttention
        # Every other lasting finding. The listed reasons usually have an alert of their own, and count only while no other alert is
        # pending or firing. A pool may lack a standby by design, so only RendezvipNotRedundant judges that.
        expr: >-
          max by (job, reason) (
          (max_over_time(rendezvip_finding[1m]) or rendezvip_finding)
          unless on (job, instance) rendezvip_idle == 1)
          unless on (job, reason) max_over_time(rendezvip_finding{reason="NotRedundant"}[5m])
          unless on (job, reason) ((rendezvip_finding{reason=~"Suspect|Dead|Joining|Left|NoQuorum|ServedAlone|BadLink|PathDown|HostDrift"}
          or rendezvip_finding{reason=~"Stalled|Behind|Moving|Refused|Unowned|Unresolved|ForeignClaim|ServiceUnserved"})
          and on (job) ALERTS{alertname=~"Rendezvip.+", alertname!="RendezvipNeedsAttention"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}: the status has reported {{ $labels.reason }} for ten minutes'
          description: Run `rendezvip status` on any node for the cause and the remedy. The status branch may be out of date.
