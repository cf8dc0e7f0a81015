# Each alert has a runbook in docs/operations/alert-runbooks.md.
groups:
  - name: quorate
    rules:
      - alert: QuorateGroupStopped
        expr: >-
          max by (group) (quorate_node_leader_id) == 0
          or max by (group) (quorate_node_ready) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} is unavailable because it has no leader or no quorum."
          action: Restart any nodes that are down and check the network between the nodes.
          guide: docs/operations/alert-runbooks.md#quorategroupstopped

      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is unreachable."
          action: Check the node's most recent log lines, then restart it.
          guide: docs/operations/alert-runbooks.md#quoratenodedown

      # Compares with the index from a minute ago, because nodes are scraped at different times.
      - alert: QuorateNodeBehind
        expr: >-
          quorate_node_applied_index
          < on (group, epoch, lane) group_left ()
          max by (group, epoch, lane) (quorate_node_applied_index offset 1m)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.group }} has a replication lag of more than one minute."
          action: Compare the node's disk latency, CPU usage and network with the other nodes.
          guide: docs/operations/alert-runbooks.md#quoratenodebehind

      - alert: QuorateDiskSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (group, node, le) (rate(quorate_node_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 fsync latency on node {{ $labels.node }} of {{ $labels.group }} exceeds 500 ms."
          action: Check for other processes that use the disk, or move the node to a faster disk.
          guide: docs/operations/alert-runbooks.md#quoratediskslow

      - alert: QuorateStoreFull
        expr: quorate_node_state_bytes / quorate_node_state_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The state of {{ $labels.group }} is at {{ $value | humanizePercentage }} of its size limit."
          action: Delete unneeded data before the state reaches its size limit and writes are rejected.
          guide: docs/operations/alert-runbooks.md#quoratestorefull

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "Certificate {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          action: Replace the file with a renewed certificate. Nodes reload it without a restart.
          guide: docs/operations/alert-runbooks.md#quoratecertificateexpires

      # Evidence must not expire unnoticed, so this fires until the reporting node restarts.
      - alert: QuorateEquivocation
        expr: >-
          max by (group, peer) (quorate_node_events_total{event="equivocation"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.group }} has equivocated (sent conflicting messages)."
          action: Check for a duplicate process or a restored disk. If you find neither, replace the node.
          guide: docs/operations/alert-runbooks.md#quorateequivocation

      - alert: QuoratePeerPenalized
        expr: >-
          max by (group, peer) (increase(
          quorate_node_events_total{event=~"peer (throttled|disconnected|misbehaving)"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.group }} is flooding its peers or violating the protocol."
          action: Read the other nodes' warnings, then check the penalized node's version and host.
          guide: docs/operations/alert-runbooks.md#quoratepeerpenalized

      - alert: QuorateFrequentLeaderChanges
        expr: >-
          max by (group) (sum by (group, node, event) (increase(
          quorate_node_events_total{event=~"(leader|view|ballot) change"}[10m]))) > 10
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has replaced its leader more than 10 times in 10 minutes."
          action: Find the node that is replaced most often, and check its disk and network.
          guide: docs/operations/alert-runbooks.md#quoratefrequentleaderchanges

      - alert: QuorateEffectStuck
        expr: max by (group, node, handler) (quorate_node_oldest_effect_seconds) > 300
        labels: { severity: warning }
        annotations:
          summary: "An Effect of {{ $labels.handler }} is stuck on node {{ $labels.node }} of {{ $labels.group }}."
          action: Run "quorate calls list" on the node to see the Effect's last error.
          guide: docs/operations/alert-runbooks.md#quorateeffectstuck

      # The range keeps the alert firing while the Effect runs and the node restarts.
      - alert: QuorateEffectParked
        expr: max by (group, node) (max_over_time(quorate_node_effects{state="parked"}[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.group }} has parked an Effect that may crash it again."
          action: Read the log of the last crash, then fix and retry the Effect or discard its call.
          guide: docs/operations/alert-runbooks.md#quorateeffectparked

      # A node can report a gap as it starts, so a series that is new counts from zero.
      - alert: QuorateGap
        expr: >-
          max by (group, node) (quorate_node_gaps_total)
          > (max by (group, node) (max_over_time(quorate_node_gaps_total[1d] offset 1h))
          or 0 * max by (group, node) (quorate_node_gaps_total))
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.group }} may have missed decisions."
          action: Read the cause in the node's log, then reconcile its database with the other members.
          guide: docs/operations/alert-runbooks.md#quorategap
