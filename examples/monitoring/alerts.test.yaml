# promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: no alert fires for a healthy group
    interval: 15s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: 1x60 }
      - { series: 'quorate_node_ready{group="kv", node="1"}', values: 1x60 }
      - { series: 'quorate_node_ready{group="kv", node="2"}', values: 0x60 }
      # An election takes a few seconds.
      - { series: 'quorate_node_leader_id{group="kv", node="1"}', values: 1x20 0 2x39 }
      - { series: 'quorate_node_applied_index{group="kv", node="1", lane="slots"}', values: 0+900x60 }
      # Scraped 14 seconds earlier.
      - { series: 'quorate_node_applied_index{group="kv", node="2", lane="slots"}', values: 0 0+900x59 }
      # Indexes restart in each epoch.
      - { series: 'quorate_node_applied_index{group="kv", node="1", lane="slots", epoch="2"}', values: 0x60 }
      - { series: 'quorate_node_state_bytes{group="kv", node="1"}', values: 79x60 }
      - { series: 'quorate_node_state_limit_bytes{group="kv", node="1"}', values: 100x60 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{instance="a", file="ca.pem"}', values: 1300000x60 }
      - { series: 'quorate_node_wal_fsync_duration_seconds_bucket{group="kv", node="1", le="0.1"}', values: 0+99x60 }
      - { series: 'quorate_node_wal_fsync_duration_seconds_bucket{group="kv", node="1", le="+Inf"}', values: 0+99x60 }
      - { series: 'quorate_node_events_total{group="kv", node="1", event="equivocation", peer="4"}', values: 0x60 }
      # A penalty that ended long ago, and a rolling upgrade.
      - { series: 'quorate_node_events_total{group="kv", node="1", event="peer throttled", peer="4"}', values: 0 1x59 }
      - { series: 'quorate_node_events_total{group="kv", node="1", event="leader change", peer="4"}', values: 0x40 1 2 3x17 }
    alert_rule_test:
      - { eval_time: 5m15s, alertname: QuorateGroupStopped }
      - { eval_time: 15m, alertname: QuorateGroupStopped }
      - { eval_time: 15m, alertname: QuorateNodeDown }
      - { eval_time: 15m, alertname: QuorateNodeBehind }
      - { eval_time: 15m, alertname: QuorateDiskSlow }
      - { eval_time: 15m, alertname: QuorateStoreFull }
      - { eval_time: 15m, alertname: QuorateCertificateExpires }
      - { eval_time: 15m, alertname: QuorateEquivocation }
      - { eval_time: 15m, alertname: QuoratePeerPenalized }
      - { eval_time: 15m, alertname: QuorateFrequentLeaderChanges }

  - name: each alert fires with the expected labels and annotations
    interval: 15s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: 0x60 }
      - { series: 'quorate_node_leader_id{group="kv", node="1"}', values: 0x60 }
      # This protocol is leaderless.
      - { series: 'quorate_node_ready{group="broadcast", node="1"}', values: 0x60 }
      - { series: 'quorate_node_applied_index{group="kv", node="1", lane="slots"}', values: 0+900x60 }
      - { series: 'quorate_node_applied_index{group="kv", node="2", lane="slots"}', values: 5000x60 }
      - { series: 'quorate_node_state_bytes{group="kv", node="1"}', values: 81x60 }
      - { series: 'quorate_node_state_limit_bytes{group="kv", node="1"}', values: 100x60 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{instance="a", file="ca.pem"}', values: 87300x60 }
      - { series: 'quorate_node_wal_fsync_duration_seconds_bucket{group="kv", node="1", le="0.5"}', values: 0+9x60 }
      - { series: 'quorate_node_wal_fsync_duration_seconds_bucket{group="kv", node="1", le="1"}', values: 0+10x60 }
      - { series: 'quorate_node_wal_fsync_duration_seconds_bucket{group="kv", node="1", le="+Inf"}', values: 0+10x60 }
      - { series: 'quorate_node_events_total{group="kv", node="1", event="equivocation", peer="4"}', values: 0 1x59 }
      - { series: 'quorate_node_events_total{group="kv", node="1", event="peer throttled", peer="4"}', values: 0x50 1x9 }
      - { series: 'quorate_node_events_total{group="kv", node="1", event="view change", peer="4"}', values: 0+1x60 }
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateGroupStopped
        exp_alerts:
          - exp_labels: { severity: critical, group: kv }
            exp_annotations:
              summary: "Group kv is unavailable because it has no leader or no quorum."
              action: Restart any nodes that are down and check the network between the nodes.
              guide: docs/operations/alert-runbooks.md#quorategroupstopped
          - exp_labels: { severity: critical, group: broadcast }
            exp_annotations:
              summary: "Group broadcast is unavailable because it has no leader or no quorum."
              action: Restart any nodes that are down and check the network between the nodes.
              guide: docs/operations/alert-runbooks.md#quorategroupstopped
      - eval_time: 15m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: a }
            exp_annotations:
              summary: a is unreachable.
              action: Check the node's most recent log lines, then restart it.
              guide: docs/operations/alert-runbooks.md#quoratenodedown
      - eval_time: 15m
        alertname: QuorateNodeBehind
        exp_alerts:
          - exp_labels: { severity: warning, group: kv, node: "2", lane: slots }
            exp_annotations:
              summary: Node 2 of kv has a replication lag of more than one minute.
              action: Compare the node's disk latency, CPU usage and network with the other nodes.
              guide: docs/operations/alert-runbooks.md#quoratenodebehind
      - eval_time: 15m
        alertname: QuorateDiskSlow
        exp_alerts:
          - exp_labels: { severity: warning, group: kv, node: "1" }
            exp_annotations:
              summary: The p99 fsync latency on node 1 of kv exceeds 500 ms.
              action: Check for other processes that use the disk, or move the node to a faster disk.
              guide: docs/operations/alert-runbooks.md#quoratediskslow
      - eval_time: 15m
        alertname: QuorateStoreFull
        exp_alerts:
          - exp_labels: { severity: warning, group: kv, node: "1" }
            exp_annotations:
              summary: The state of kv is at 81% of its size limit.
              action: Delete unneeded data before the state reaches its size limit and writes are rejected.
              guide: docs/operations/alert-runbooks.md#quoratestorefull
      - eval_time: 15m
        alertname: QuorateCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, file: ca.pem }
            exp_annotations:
              summary: Certificate ca.pem on a expires in 1d 0h 0m 0s.
              action: Replace the file with a renewed certificate. Nodes reload it without a restart.
              guide: docs/operations/alert-runbooks.md#quoratecertificateexpires
      - eval_time: 15m
        alertname: QuorateEquivocation
        exp_alerts:
          - exp_labels: { severity: critical, group: kv, peer: "4" }
            exp_annotations:
              summary: Node 4 of kv has equivocated (sent conflicting messages).
              action: Check for a duplicate process or a restored disk. If you find neither, replace the node.
              guide: docs/operations/alert-runbooks.md#quorateequivocation
      - eval_time: 15m
        alertname: QuoratePeerPenalized
        exp_alerts:
          - exp_labels: { severity: warning, group: kv, peer: "4" }
            exp_annotations:
              summary: Node 4 of kv is flooding its peers or violating the protocol.
              action: Read the other nodes' warnings, then check the penalized node's version and host.
              guide: docs/operations/alert-runbooks.md#quoratepeerpenalized
      - eval_time: 15m
        alertname: QuorateFrequentLeaderChanges
        exp_alerts:
          - exp_labels: { severity: warning, group: kv }
            exp_annotations:
              summary: Group kv has replaced its leader more than 10 times in 10 minutes.
              action: Find the node that is replaced most often, and check its disk and network.
              guide: docs/operations/alert-runbooks.md#quoratefrequentleaderchanges

  - name: the alerts for Effects and gaps fire only for the nodes concerned
    interval: 1m
    input_series:
      - { series: 'quorate_node_oldest_effect_seconds{group="pay", node="1", handler="Pay/Commit"}', values: 0+60x120 }
      - { series: 'quorate_node_oldest_effect_seconds{group="pay", node="2", handler="Pay/Commit"}', values: 2x120 }
      # The Effect has just crashed node 1 again.
      - { series: 'quorate_node_effects{group="pay", node="1", state="parked"}', values: 1x118 stale }
      - { series: 'quorate_node_effects{group="pay", node="2", state="parked"}', values: 0x120 }
      - { series: 'quorate_node_effects{group="pay", node="2", state="running"}', values: 9x120 }
      # Node 1 has an old gap, node 2 reports one after a long outage, and node 3 is a new member.
      - { series: 'quorate_node_gaps_total{group="pay", node="1"}', values: 0 1x119 }
      - { series: 'quorate_node_gaps_total{group="pay", node="2"}', values: 1x9 _x100 2x10 }
      - { series: 'quorate_node_gaps_total{group="pay", node="3", epoch="2"}', values: _x110 1x10 }
    alert_rule_test:
      - eval_time: 2h
        alertname: QuorateEffectStuck
        exp_alerts:
          - exp_labels: { severity: warning, group: pay, node: "1", handler: Pay/Commit }
            exp_annotations:
              summary: An Effect of Pay/Commit is stuck on node 1 of pay.
              action: Run "quorate calls list" on the node to see the Effect's last error.
              guide: docs/operations/alert-runbooks.md#quorateeffectstuck
      - eval_time: 2h
        alertname: QuorateEffectParked
        exp_alerts:
          - exp_labels: { severity: critical, group: pay, node: "1" }
            exp_annotations:
              summary: Node 1 of pay has parked an Effect that may crash it again.
              action: Read the log of the last crash, then fix and retry the Effect or discard its call.
              guide: docs/operations/alert-runbooks.md#quorateeffectparked
      - eval_time: 2h
        alertname: QuorateGap
        exp_alerts:
          - exp_labels: { severity: warning, group: pay, node: "2" }
            exp_annotations:
              summary: Node 2 of pay may have missed decisions.
              action: Read the cause in the node's log, then reconcile its database with the other members.
              guide: docs/operations/alert-runbooks.md#quorategap
          - exp_labels: { severity: warning, group: pay, node: "3" }
            exp_annotations:
              summary: Node 3 of pay may have missed decisions.
              action: Read the cause in the node's log, then reconcile its database with the other members.
              guide: docs/operations/alert-runbooks.md#quorategap
