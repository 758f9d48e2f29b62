# Cases for `promtool test rules`: what happens to a cluster of three nodes, and who is told. Each case names all alerts that
# fire, so that one fault does not cause five messages.
rule_files:
  - ../../../ansible/playbooks/files/rendezvip.rules.yml
evaluation_interval: 15s

tests:
  - name: A node is stopped for an upgrade and returns. Its VIPs move at once.
    interval: 15s
    input_series:
      - {series: 'up{job="lab",instance="a"}', values: 1x40}
      - {series: 'up{job="lab",instance="b"}', values: 1x40}
      - {series: 'up{job="lab",instance="c"}', values: 1x9 0x9 1x20}
      - {series: 'rendezvip_build_info{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_build_info{job="lab",instance="b"}', values: 1x40}
      - {series: 'rendezvip_build_info{job="lab",instance="c"}', values: 1x9 _x10 1x20}
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="c"}', values: 1x9 _x10 0 1x19}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="moving"}', values: 0x9 2 0x9 2 0x19}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 0x40}
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Stalled"}', values: 0x40}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: []}

  - name: The service of the only standby is broken. Another pool has one owner by design.
    interval: 1m
    input_series:
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="web",reason="NoSuccessor"}', values: 0x20}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="mail",reason="OnlyOwner"}', values: 0x20}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="dns",reason="HasStandby"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNotRedundant",alertstate="firing",job="lab",pool="web",severity="warning"}
            value: 1

  - name: A node dies. The others serve its VIPs.
    interval: 15s
    input_series:
      - {series: 'up{job="lab",instance="a"}', values: 1x40}
      - {series: 'up{job="lab",instance="c"}', values: 1x9 0x30}
      - {series: 'rendezvip_build_info{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_build_info{job="lab",instance="c"}', values: 1x9}
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 1x40}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="dead"}', values: _x10 1x30}
      - {series: 'rendezvip_member_down{job="lab",instance="b",node="edge-c",state="dead"}', values: _x10 1x30}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="moving"}', values: 0x9 2 0x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeDown",alertstate="firing",job="lab",node="edge-c",severity="warning",state="dead"}
            value: 1
    alert_rule_test:
      - eval_time: 10m
        alertname: RendezvipNodeDown
        exp_alerts:
          - exp_labels: {job: lab, node: edge-c, severity: warning, state: dead}
            exp_annotations:
              summary: "lab: node edge-c is down"
              description: Other nodes serve its VIPs. The cluster tolerates one failure less until the node is back.

  - name: A node keeps restarting, and never joins.
    interval: 30s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x6}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="dead"}', values: 1 1 stale _ 1 1 stale}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="joining"}', values: _ _ 1 1 stale _ 1}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeDown",alertstate="firing",job="lab",node="edge-c",severity="warning",state="dead"}
            value: 1

  - name: Two of three nodes die. The third sees no majority and serves nothing.
    interval: 15s
    input_series:
      - {series: 'up{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_build_info{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x9 0x30}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-b",state="dead"}', values: _x10 1x30}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="dead"}', values: _x10 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNoMajority",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: A node is cut off. It sees the others as dead and their VIPs without an owner; the majority knows better.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="c"}', values: 0x40}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="dead"}', values: 1x40}
      - {series: 'rendezvip_member_down{job="lab",instance="c",node="edge-a",state="dead"}', values: 1x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 0x40}
      - {series: 'rendezvip_vips{job="lab",instance="c",pool="web",state="unowned"}', values: 6x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeDown",alertstate="firing",job="lab",node="edge-c",severity="warning",state="dead"}
            value: 1

  - name: All nodes of one cluster are gone, and another job is none of ours.
    interval: 15s
    input_series:
      - {series: 'up{job="lab",instance="a"}', values: 1x9 0x30}
      - {series: 'up{job="lab",instance="b"}', values: 1x9 0x30}
      - {series: 'rendezvip_build_info{job="lab",instance="a"}', values: 1x9}
      - {series: 'rendezvip_build_info{job="lab",instance="b"}', values: 1x9}
      - {series: 'up{job="other",instance="x"}', values: 0x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipUnreachable",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: Nobody serves three VIPs, as their pool has no eligible node or refuses them. Another node has just started.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 0x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="held"}', values: 4x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 1x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="refused"}', values: 2x40}
      - {series: 'rendezvip_vips{job="lab",instance="b",pool="web",state="unowned"}', values: 0x40}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Stalled"}', values: 1x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipVipNotServed",alertstate="firing",job="lab",pool="web",severity="critical"}
            value: 1
    alert_rule_test:
      - eval_time: 10m
        alertname: RendezvipVipNotServed
        exp_alerts:
          - exp_labels: {job: lab, pool: web, severity: critical}
            exp_annotations:
              summary: "lab: no node serves 3 VIP(s) of pool web"
              description: Clients get no answer. `rendezvip status` on any node lists these VIPs with the reason.

  - name: A switch drops the VLAN of two VIPs, and heartbeats use another network. One question without an answer is no fault.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 1x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="held"}', values: 4x40}
      - {series: 'rendezvip_vips_unresolved{job="lab",instance="a",pool="web"}', values: 0x9 2x30}
      - {series: 'rendezvip_vips_unresolved{job="lab",instance="b",pool="web"}', values: 0x9 2x30}
      - {series: 'rendezvip_vips_unresolved{job="lab",instance="b",pool="db"}', values: 0x9 1x3 0x26}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipVipUnreachable",alertstate="firing",job="lab",pool="web",severity="critical"}
            value: 1

  - name: A switch fails. No node hears another, and nobody serves anything.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x9 0x30}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 1x9 0x30}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 0x9 6x30}
      - {series: 'rendezvip_vips{job="lab",instance="b",pool="web",state="unowned"}', values: 0x9 6x30}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Reconciling"}', values: 0x9 1x30}
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 0x9 1x30}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="a"}', values: 0+300x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNoMajority",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: One of two nodes dies, and the other one goes on alone.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x9 0x30}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="a"}', values: 0x9 7x30}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-b",state="suspect"}', values: _x10 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipTwoOwnersPossible",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: One of two nodes is shut down. A reboot raises no alert.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 0x20}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="a"}', values: 2x20}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x20}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 0x20}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="web",reason="NoSuccessor"}', values: 0x20}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipTwoOwnersPossible",alertstate="firing",job="lab",severity="warning"}
            value: 1

  - name: One of two nodes is shut down, which stops a strict pool.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 0x20}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="a"}', values: 2x20}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x20}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 0x20}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="db",state="unowned"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNoMajority",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: One of three nodes is shut down, and another one falls silent.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 0x20}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="a"}', values: 2x20}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x20}
      - {series: 'rendezvip_member_down{job="lab",instance="a",node="edge-c",state="suspect"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipTwoOwnersPossible",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: A node that said goodbye starts again behind a partition.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 0x20}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="a"}', values: 2x20}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x20}
      - {series: 'rendezvip_vips_served_alone{job="lab",instance="b"}', values: 2x20}
      - {series: 'rendezvip_member_down{job="lab",instance="b",node="edge-a",state="dead"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipTwoOwnersPossible",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: One of two nodes restarts three times. Each time, the healthy one loses its lease.
    interval: 1m
    input_series:
      - {series: 'rendezvip_members{job="lab",instance="a",state="alive"}', values: 2x30}
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 0x5 1x5 2x5 3x12}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="a"}', values: 0+9x30}
      - {series: 'rendezvip_members{job="lab",instance="b",state="alive"}', values: 2x30}
      - {series: 'rendezvip_lapses_total{job="lab",instance="b"}', values: 0x30}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="b"}', values: 0+9x5 0+9x5 0+9x5 0+9x12}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeFlaps",alertstate="firing",job="lab",severity="warning",instance="b"}
            value: 1

  - name: Another host has the address of a VIP. It announces itself every two minutes, and each time that counts for 30 s.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x80}
      - {series: 'rendezvip_foreign_claims{job="lab",instance="a"}', values: 0x39 1x1 0x5 1x1 0x5 1x1 0x5 1x1 0x5 1x1 0x5}
      - {series: 'rendezvip_foreign_claims{job="lab",instance="b"}', values: 0x39 1x1 0x5 1x1 0x5 1x1 0x5 1x1 0x5 1x1 0x5}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="conflict"}', values: 0x39 1x40}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Stalled"}', values: 0x39 1x40}
    promql_expr_test:
      # After the first two announcements nobody needs to get up.
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 19m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipForeignClaim",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: A commit is refused.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="conflict"}', values: 0x40}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="refused"}', values: 0x40}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Stalled"}', values: 1x40}
      - {series: 'rendezvip_condition{job="lab",instance="b",type="Stalled"}', values: 1x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipRefused",alertstate="firing",job="lab",severity="warning"}
            value: 1

  - name: The git server refuses the key of all nodes. A VIP that takes long to move is another matter.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x60}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 1x60}
      - {series: 'rendezvip_view_established{job="other",instance="a"}', values: 1x60}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Reconciling"}', values: 1x60}
      - {series: 'rendezvip_condition{job="lab",instance="b",type="Reconciling"}', values: 1x60}
      - {series: 'rendezvip_condition{job="other",instance="a",type="Reconciling"}', values: 1x60}
      - {series: 'rendezvip_vips{job="other",instance="a",pool="web",state="moving"}', values: 1x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing",job="lab"}', eval_time: 29m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipCommitsDelayed",alertstate="firing",job="lab",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="RendezvipVipNotServed",alertstate="firing",job="other",pool="web",severity="critical"}
            value: 1

  - name: A node does not start again after its upgrade, and another one was drained yesterday.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x800}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 0x699 1x100}
      - {series: 'rendezvip_draining{job="lab",instance="b"}', values: 1x800}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 715m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 750m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeStopped",alertstate="firing",job="lab",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="RendezvipNodeDrained",alertstate="firing",instance="b",job="lab",severity="warning"}
            value: 1

  - name: A daemon crashes every few minutes, and its service manager starts it again. Another one was upgraded.
    interval: 1m
    input_series:
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 0x40}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="a"}', values: 0+9x5 0+9x5 0+9x5 0+9x20}
      - {series: 'rendezvip_lapses_total{job="lab",instance="b"}', values: 0x40}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="b"}', values: 0+9x15 0+9x20}
    alert_rule_test:
      - eval_time: 25m
        alertname: RendezvipNodeFlaps
        exp_alerts:
          - exp_labels: {job: lab, instance: a, severity: warning}
            exp_annotations:
              summary: "lab: a lost its lease or restarted 3 times within 30 minutes"
              description: Its host freezes, its network loses packets, or the daemon crashes. Run `rendezvip doctor` there, and read the daemon's log.

  - name: A backup pauses two guests again and again. One is back within the patience each time.
    interval: 1m
    input_series:
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 0x5 1x5 2x5 3x5 4x20}
      - {series: 'rendezvip_pauses_total{job="lab",instance="a"}', values: 0x5 1x5 2x5 3x5 4x20}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="a"}', values: 0+9x45}
      - {series: 'rendezvip_lapses_total{job="lab",instance="b"}', values: 0x5 1x5 2x5 3x5 4x20}
      - {series: 'rendezvip_pauses_total{job="lab",instance="b"}', values: 0x45}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="b"}', values: 0+9x45}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 29m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeFlaps",alertstate="firing",instance="b",job="lab",severity="warning"}
            value: 1

  - name: A busy host misses its heartbeats, and loses its lease again and again.
    interval: 15s
    input_series:
      - {series: 'rendezvip_beats_late_total{job="lab",instance="a"}', values: 0+6x120}
      - {series: 'rendezvip_beats_late_total{job="lab",instance="b"}', values: 5x120}
      - {series: 'rendezvip_lapses_total{job="lab",instance="a"}', values: 1x39 2x39 5x40}
      - {series: 'rendezvip_lapses_total{job="lab",instance="b"}', values: 1x60 3x60}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="a"}', values: 0+300x120}
      - {series: 'rendezvip_datagrams_sent_total{job="lab",instance="b"}', values: 0+300x120}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipHostTooSlow",alertstate="firing",instance="a",job="lab",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="RendezvipNodeFlaps",alertstate="firing",instance="a",job="lab",severity="warning"}
            value: 1

  - name: The cable of a node loses packets. Its peers see the links, and the node itself is at fault.
    interval: 15s
    input_series:
      - {series: 'up{job="lab",instance="a"}', values: 1x40}
      - {series: 'up{job="lab",instance="b"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_view_established{job="lab",instance="b"}', values: 1x40}
      - {series: 'rendezvip_cable_loss_percent{job="lab",instance="a"}', values: 0x9 31x30}
      - {series: 'rendezvip_cable_loss_percent{job="lab",instance="b"}', values: 0x40}
      - {series: 'rendezvip_link_loss_percent{job="lab",instance="b",from="edge-a",to="edge-b"}', values: _x9 31x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipBadCable",alertstate="firing",instance="a",job="lab",severity="warning"}
            value: 1

  - name: The cable between two switches loses packets. No node is at fault.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_cable_loss_percent{job="lab",instance="a"}', values: 0x40}
      - {series: 'rendezvip_link_loss_percent{job="lab",instance="a",from="edge-a",to="edge-c"}', values: _x9 12x30}
      - {series: 'rendezvip_link_loss_percent{job="lab",instance="a",from="edge-c",to="edge-a"}', values: _x9 15x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipBadLink",alertstate="firing",job="lab",severity="warning"}
            value: 1

  - name: A node waits for a winner that is off. In another pair, the winner serves behind a cut.
    interval: 15s
    input_series:
      - {series: 'rendezvip_tie_waiting{job="lab",instance="a"}', values: 1x10}
      - {series: 'rendezvip_tie_waiting{job="dmz",instance="c"}', values: 1x10}
      - {series: 'rendezvip_tie_won{job="dmz",instance="d"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertname="RendezvipWaitsForWinner",alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipWaitsForWinner",alertstate="firing",instance="a",job="lab",severity="critical"}
            value: 1

  - name: One pair loses its git server and a path. In another one, a node is drained.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_tie_armed{job="lab",instance="a"}', values: 1x9 0x30}
      - {series: 'rendezvip_path_down{job="lab",instance="a"}', values: 0x9 1x30}
      - {series: 'rendezvip_view_established{job="dmz",instance="c"}', values: 1x40}
      - {series: 'rendezvip_tie_armed{job="dmz",instance="c"}', values: 0x40}
      - {series: 'rendezvip_draining{job="dmz",instance="c"}', values: 1x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNotArmed",alertstate="firing",job="lab",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="RendezvipPathDown",alertstate="firing",instance="a",job="lab",severity="warning"}
            value: 1

  - name: The kernel of one node refuses the tables for `spread`. Another node repairs its addresses within a minute.
    interval: 15s
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_host_drift{job="lab",instance="a",part="connections"}', values: 0x9 1x30}
      - {series: 'rendezvip_host_drift{job="lab",instance="b",part="addresses"}', values: 0x33 1x3 0x3}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipHostDrift",alertstate="firing",instance="a",job="lab",part="connections",severity="warning"}
            value: 1

  - name: A pool runs out of IPv4 addresses, and a Service waits. Another pool has one address by design.
    interval: 1m
    input_series:
      - {series: 'rendezvip_lease_held{job="lab",instance="a"}', values: 1x20}
      - {series: 'rendezvip_services{job="lab",instance="a",state="pending"}', values: 1x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="web",family="ipv4",state="free"}', values: 0x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="web",family="ipv4",state="used"}', values: 8x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="web",family="ipv6",state="free"}', values: 90x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="web",family="ipv6",state="used"}', values: 8x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="dns",family="ipv4",state="free"}', values: 0x20}
      - {series: 'rendezvip_pool_addresses{job="lab",instance="a",pool="dns",family="ipv4",state="used"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipPoolFull",alertstate="firing",job="lab",pool="web",family="ipv4",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="RendezvipServicePending",alertstate="firing",job="lab",severity="warning"}
            value: 1

  - name: A commit removes the pool of a Service. In another cluster, MetalLB still serves one.
    interval: 1m
    input_series:
      - {series: 'rendezvip_lease_held{job="lab",instance="a"}', values: 1x20}
      - {series: 'rendezvip_services{job="lab",instance="a",state="unserved"}', values: 1x20}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Ready"}', values: 0x20}
      - {series: 'rendezvip_lease_held{job="dmz",instance="c"}', values: 1x20}
      - {series: 'rendezvip_services{job="dmz",instance="c",state="unserved"}', values: 1x20}
      - {series: 'rendezvip_condition{job="dmz",instance="c",type="Ready"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipServiceNotServed",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: The survivor of a pair lacks the pool of a Service. In another cluster, only a node that is cut off does.
    interval: 1m
    input_series:
      - {series: 'rendezvip_lease_held{job="lab",instance="a"}', values: 0x20}
      - {series: 'rendezvip_services{job="lab",instance="a",state="unserved"}', values: 1x20}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="ServiceUnserved"}', values: 1x20}
      - {series: 'rendezvip_condition{job="lab",instance="a",type="Ready"}', values: 0x20}
      - {series: 'rendezvip_vips{job="lab",instance="a",pool="web",state="unowned"}', values: 1x20}
      - {series: 'rendezvip_lease_held{job="dmz",instance="c"}', values: 0x20}
      - {series: 'rendezvip_services{job="dmz",instance="c",state="unserved"}', values: 1x20}
      - {series: 'rendezvip_finding{job="dmz",instance="c",reason="ServiceUnserved"}', values: 1x20}
      - {series: 'rendezvip_condition{job="dmz",instance="c",type="Ready"}', values: 0x20}
      - {series: 'rendezvip_lease_held{job="dmz",instance="d"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertname="RendezvipServiceNotServed",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipServiceNotServed",alertstate="firing",job="lab",severity="critical"}
            value: 1

  - name: A pod idles on a busy Node that is not declared.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x20}
      - {series: 'rendezvip_idle{job="lab",instance="d"}', values: 1x20}
      - {series: 'rendezvip_condition{job="lab",instance="d",type="Stalled"}', values: 1x20}
      - {series: 'rendezvip_path_down{job="lab",instance="d"}', values: 1x20}
      - {series: 'rendezvip_beats_late_total{job="lab",instance="d"}', values: 0+60x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: The git server refuses the status, while a node is stopped for maintenance.
    interval: 30s
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x30}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="StatusNotWritten"}', values: 1x14 stale 1x15}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="Left"}', values: 1x30}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x30}
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNeedsAttention",alertstate="firing",job="lab",reason="StatusNotWritten",severity="warning"}
            value: 1

  - name: The git server is down for five minutes.
    interval: 30s
    input_series:
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="StatusNotWritten"}', values: _x20 1x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: []

  - name: A finding lasts, and the alert for its reason misses it.
    interval: 30s
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x30}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="Behind"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNeedsAttention",alertstate="firing",job="lab",reason="Behind",severity="warning"}
            value: 1

  - name: An idle node reports that it is not declared.
    interval: 30s
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x30}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="NotDeclared"}', values: 1x30}
      - {series: 'rendezvip_idle{job="lab",instance="a"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: []

  - name: A pool is pinned to one of three healthy nodes.
    interval: 30s
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x120}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="NotRedundant"}', values: 1x120}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="db",reason="OnlyOwner"}', values: 0x120}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1h, exp_samples: []}

  - name: One host of a pair is drained, and forgotten.
    interval: 1m
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x750}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="NotRedundant"}', values: 1x750}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="web",reason="NoSuccessor"}', values: 0x750}
      - {series: 'rendezvip_draining{job="lab",instance="b"}', values: 1x750}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 715m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 725m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeDrained",alertstate="firing",instance="b",job="lab",severity="warning"}
            value: 1

  - name: A service of a pool has failed, and Prometheus scrapes every two minutes.
    interval: 2m
    input_series:
      - {series: 'rendezvip_assessment{job="lab",instance="a",grade="warning"}', values: 1x10}
      - {series: 'rendezvip_finding{job="lab",instance="a",reason="ServiceFailed"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNeedsAttention",alertstate="firing",job="lab",reason="ServiceFailed",severity="warning"}
            value: 1

  - name: One of three nodes is stopped, and forgotten.
    interval: 1m
    input_series:
      - {series: 'rendezvip_view_established{job="lab",instance="a"}', values: 1x40}
      - {series: 'rendezvip_members{job="lab",instance="a",state="left"}', values: 1x40}
      - {series: 'rendezvip_pool_redundant{job="lab",instance="a",pool="web",reason="NoQuorum"}', values: 0x40}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 29m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - labels: ALERTS{alertname="RendezvipNodeStopped",alertstate="firing",job="lab",severity="warning"}
            value: 1
