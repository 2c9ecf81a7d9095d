# Runbooks are in docs/operating/monitoring.md, tests in alerts_test.yml. Severity page: sales are affected or
# soon will be. Severity ticket: can wait for working hours.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNotReady
        expr: 'holdfast_ready == 0 or up{job="holdfast"} == 0'
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: is not ready"
          description: "The node has been unready or unreachable for a minute."
          runbook: docs/operating/monitoring.md#holdfastnotready
      - alert: HoldfastNoLeader
        expr: sum by (job, shard) (holdfast_cluster_is_leader) == 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "Holdfast: shard {{ $labels.shard }} has no leader"
          description: "No node has led the shard for half a minute: its SKUs are not sold. Shard 0 is the meta group: only membership changes are blocked."
          runbook: docs/operating/monitoring.md#holdfastnoleader
      - alert: HoldfastReplicaDown
        expr: holdfast_cluster_replica_down == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: shard {{ $labels.shard }} replica is down"
          description: "The replica failed and has been down for a minute."
          runbook: docs/operating/monitoring.md#holdfastreplicadown
      - alert: HoldfastFsyncSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(holdfast_wal_fsync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its disk is slow"
          description: "The p99 of fsync exceeds 50 ms, which delays orders."
          runbook: docs/operating/monitoring.md#holdfastfsyncslow
      - alert: HoldfastDiskStalled
        expr: histogram_quantile(1, sum by (job, instance, le) (rate(holdfast_wal_fsync_seconds_bucket[10m]))) > 1
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: disk stalled"
          description: "An fsync took over a second in the last ten minutes. The node exits at disk-stall-exit."
          runbook: docs/operating/monitoring.md#holdfastdiskstalled
      - alert: HoldfastLogNearlyFull
        expr: 'holdfast_wal_used_bytes > on (job, instance) 0.8 * holdfast_limit_bytes{bound="wal-soft-bytes"}'
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its log is nearly full"
          description: "The log takes more than 80 % of wal-soft-bytes, above which nothing is admitted; at wal-hard-bytes the process ends."
          runbook: docs/operating/monitoring.md#holdfastlognearlyfull
      - alert: HoldfastMemoryNearlyFull
        expr: 'holdfast_memory_used_bytes > on (job, instance) 0.8 * (holdfast_limit_bytes{bound="memory-limit"} > 0)'
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its memory is nearly full"
          description: "More than 80 % of memory-limit is in use. At 90 % the shards with a vote on this node admit no new orders."
          runbook: docs/operating/monitoring.md#holdfastmemorynearlyfull
      - alert: HoldfastSoldOrdersEvicted
        expr: 'sum by (job, instance) (increase(holdfast_actors_orders_total{event="evicted_early"}[1h])) > 0'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: sold orders left memory early"
          description: "Memory is short. Returns and repeated payments for the evicted orders get 404."
          runbook: docs/operating/monitoring.md#holdfastsoldordersevicted
      - alert: HoldfastSnapshotFailing
        expr: 'sum by (job, instance) (increase(holdfast_cluster_snapshots_total{result="failed"}[1h])) > 1'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: snapshots fail"
          description: "More than one snapshot failed within an hour. The log cannot be truncated."
          runbook: docs/operating/monitoring.md#holdfastsnapshotfailing
      - alert: HoldfastFlushLag
        expr: max by (job, instance, sink) (holdfast_storage_lag_seconds) > 60
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: {{ $labels.sink }} is behind"
          description: "A change has waited for storage for more than a minute. Sales continue; memory grows."
          runbook: docs/operating/monitoring.md#holdfastflushlag
      - alert: HoldfastSinkFailing
        expr: max by (job, instance, sink) (holdfast_storage_failing) == 1
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: {{ $labels.sink }} cannot be written, or is far behind"
          description: "For two minutes, every flush has failed or the backlog has been full. Sales continue; memory grows."
          runbook: docs/operating/monitoring.md#holdfastsinkfailing
      - alert: HoldfastOverloaded
        expr: sum by (job, instance, bound) (rate(holdfast_api_overloaded_total[2m])) > 1
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: requests run into {{ $labels.bound }}"
          description: "More than one request a second has been refused as overloaded for two minutes."
          runbook: docs/operating/monitoring.md#holdfastoverloaded
      - alert: HoldfastReleaseLag
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(holdfast_actors_release_lag_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: holds are released late"
          description: "The p99 of release lag exceeds 100 ms. The promise is 50 ms."
          runbook: docs/operating/monitoring.md#holdfastreleaselag
      - alert: HoldfastCartUnresolved
        expr: max by (job, instance) (holdfast_cart_unresolved_seconds) > 60
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: lines of a cart do not follow their order"
          description: "A SKU has not acknowledged the decision of a cart for over a minute."
          runbook: docs/operating/monitoring.md#holdfastcartunresolved
      - alert: HoldfastQueueIdleStock
        expr: max by (job, instance) (holdfast_queue_idle_stock_seconds) > 60
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: users wait while stock is idle"
          description: "A SKU with a queue has had available units but no lasting order for over a minute."
          runbook: docs/operating/monitoring.md#holdfastqueueidlestock
      - alert: HoldfastUnknownOutcomes
        expr: 'sum by (job, instance) (increase(holdfast_api_problems_total{code="outcome_unknown"}[5m])) > 0'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: outcomes are unknown"
          description: "Clients got outcome_unknown in the last five minutes; they must retry with the same key."
          runbook: docs/operating/monitoring.md#holdfastunknownoutcomes
      - alert: HoldfastClockSkew
        expr: 'abs(holdfast_actors_clock_ahead_seconds) > on (job, instance) group_left 0.5 * holdfast_limit_seconds{bound="max-clock-skew"}'
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its clock does not agree with the log"
          description: "Log time and the machine's clock differ by more than half of max-clock-skew. A restart may be refused."
          runbook: docs/operating/monitoring.md#holdfastclockskew
      - alert: HoldfastAuditLogFailing
        expr: increase(holdfast_audit_failures_total[10m]) > 0
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: the audit log cannot be written"
          description: "Administrative changes are refused until a line can be written again. Orders are not."
          runbook: docs/operating/monitoring.md#holdfastauditlogfailing
      - alert: HoldfastReloadFailing
        expr: holdfast_secrets_stale > 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: a key, password or certificate cannot be reloaded"
          description: "The previous version is still in use, but a restart may fail. Correct the file that the log names."
          runbook: docs/operating/monitoring.md#holdfastreloadfailing
      - alert: HoldfastCertificateExpiring
        expr: (holdfast_api_certificate_not_after_timestamp_seconds > 0) - time() < 14 * 86400
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its certificate expires within two weeks"
          description: "Clients reject an expired certificate. Replace its files."
          runbook: docs/operating/monitoring.md#holdfastcertificateexpiring
      - alert: HoldfastFeedReaderBehind
        expr: 'min by (job, reader) (holdfast_feed_reader_lag_seconds) > on (job) group_left 0.5 * min by (job) (holdfast_feed_retention_seconds)'
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: {{ $labels.reader }} is far behind the change feed"
          description: "The reader's lag exceeds half of the feed's retention. Its cursor will expire."
          runbook: docs/operating/monitoring.md#holdfastfeedreaderbehind
      - alert: HoldfastRestarting
        expr: 'changes(process_start_time_seconds{job="holdfast"}[15m]) > 2'
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: restart loop"
          description: "The process started more than twice within 15 minutes."
          runbook: docs/operating/monitoring.md#holdfastrestarting
      - alert: HoldfastPanic
        expr: increase(holdfast_api_panics_total[15m]) > 0 or increase(holdfast_actors_replica_faults_total[15m]) > 0
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: panic"
          description: "A request or a replica failed with an internal error within 15 minutes."
          runbook: docs/operating/monitoring.md#holdfastpanic
      - alert: HoldfastSKUBroken
        expr: holdfast_actors_broken_skus > 0
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: a SKU is frozen: its counters do not add up"
          description: "An invariant of a SKU did not hold, and all changes of it are refused. Nothing more of it is sold."
          runbook: docs/operating/monitoring.md#holdfastskubroken
      - alert: HoldfastSKUsRecovering
        expr: 'max by (job) (holdfast_actors_recovering_skus) > 0'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: SKUs are frozen after a restore"
          description: "They refuse new orders, and their holds do not expire, until an operator reopens them."
          runbook: docs/operating/monitoring.md#holdfastskusrecovering
      - alert: HoldfastSKUAutoFrozen
        expr: 'max by (job) (holdfast_actors_auto_frozen_skus) > 0'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: a SKU has frozen itself"
          description: "A SKU exceeded a limit of its setting auto_freeze, and refuses new orders. Holds can still be paid."
          runbook: docs/operating/monitoring.md#holdfastskuautofrozen
      - alert: HoldfastShortfall
        expr: 'max by (job) (holdfast_actors_shortfall_skus) > 0'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: a SKU has a shortfall"
          description: "A stock count found fewer units than are held or sold. Holds can still be paid."
          runbook: docs/operating/monitoring.md#holdfastshortfall
      - alert: HoldfastDrawWaiting
        expr: 'max by (job) (holdfast_actors_sealed_draw_seconds) > 600'
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: a draw waits for its public value"
          description: "The entry period ended over ten minutes ago. Without the value, all entries lose at closes_at."
          runbook: docs/operating/monitoring.md#holdfastdrawwaiting
      - alert: HoldfastNodeUnreachable
        expr: 'max by (job) (holdfast_membership_nodes_unreachable) > 0'
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: {{ $value }} nodes are unreachable"
          description: "A node of the cluster has not answered for two minutes. Fault tolerance is reduced."
          runbook: docs/operating/monitoring.md#holdfastnodeunreachable
      - alert: HoldfastReplicaDiverged
        expr: 'sum by (job, instance) (increase(holdfast_actors_hash_disagreements_total[1h])) > 0'
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: a replica differs from the others"
          description: "Its state hash differs from the majority. It has stopped serving and stays down until it is rebuilt."
          runbook: docs/operating/monitoring.md#holdfastreplicadiverged
      - alert: HoldfastClocksDisagree
        expr: 'sum by (job, instance) (increase(holdfast_actors_clock_disagreements_total[5m])) > 0 or max by (job, instance) (abs(holdfast_membership_clock_offset_seconds)) > on (job, instance) 0.5 * holdfast_limit_seconds{bound="max-clock-skew"}'
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its clock and those of other nodes differ"
          description: "Clocks of the cluster differ by more than half of max-clock-skew, or a leader transferred leadership because of skew within five minutes."
          runbook: docs/operating/monitoring.md#holdfastclocksdisagree
      - alert: HoldfastReplicaStalled
        expr: 'max by (job, shard) (holdfast_cluster_stalled_followers) > 0'
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: a replica of shard {{ $labels.shard }} is stalled"
          description: "The replica responds to heartbeats but has replicated nothing for a minute."
          runbook: docs/operating/monitoring.md#holdfastreplicastalled
      - alert: HoldfastStandbyBehind
        expr: 'max by (job) (holdfast_cluster_standby_behind) > 0'
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: the standby site does not keep up"
          description: "A standby replica is missing, down or too far behind, or a switch is unfinished."
          runbook: docs/operating/monitoring.md#holdfaststandbybehind
      - alert: HoldfastZoneAtRisk
        expr: 'max by (job) (holdfast_cluster_zone_at_risk) > 0'
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: the cluster depends on one zone"
          description: "One zone has half or more of the voters of a shard or of the meta group."
          runbook: docs/operating/monitoring.md#holdfastzoneatrisk
      - alert: HoldfastChangeStuck
        expr: 'max by (job) (holdfast_membership_change_steps_remaining) > 0 unless max by (job) (changes(holdfast_membership_change_steps_remaining[10m])) > 0'
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast: membership change is stuck"
          description: "No step has completed for 15 minutes."
          runbook: docs/operating/monitoring.md#holdfastchangestuck
      - alert: HoldfastPeerCertificateExpiring
        expr: '(holdfast_cluster_peer_certificate_not_after_timestamp_seconds > 0) - time() < 14 * 86400'
        labels:
          severity: page
        annotations:
          summary: "Holdfast {{ $labels.instance }}: its peer certificate expires within two weeks"
          description: "Peers reject an expired certificate. Replace its files."
          runbook: docs/operating/monitoring.md#holdfastpeercertificateexpiring
  # The relay is a separate process, so the console does not show these alerts.
  - name: holdfast-relay
    rules:
      - alert: HoldfastRelayStalled
        expr: 'up{job="holdfast-relay"} == 0 or time() - (holdfast_relay_pending_timestamp_seconds > 0) > 60 or sum by (job, instance) (increase(holdfast_relay_failures_total{reason="feed"}[2m])) > 5'
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Holdfast relay {{ $labels.instance }}: events do not arrive"
          description: "For five minutes, the relay has been down, more than a minute behind, or unable to read the feed."
          runbook: docs/operating/monitoring.md#holdfastrelaystalled
      - alert: HoldfastRelaySkippedEvents
        expr: holdfast_relay_skipped_events > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "Holdfast relay {{ $labels.instance }}: skipped events have not been delivered"
          description: "An event was set aside more than an hour ago. Resend it, or delete its file."
          runbook: docs/operating/monitoring.md#holdfastrelayskippedevents
