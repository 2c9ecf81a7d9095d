# promtool test rules alerts_test.yml: each alert fires once, and does not fire once.
rule_files:
  - alerts.yml
evaluation_interval: 30s
tests:
  - name: HoldfastNotReady fires
    interval: 30s
    input_series:
      - series: 'holdfast_ready{job="holdfast", instance="n1"}'
        values: '1x4 0x30'
      - series: 'up{job="holdfast", instance="n1"}'
        values: '1x40'
    alert_rule_test:
      - alertname: HoldfastNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: is not ready"
              description: "The node has been unready or unreachable for a minute."
              runbook: docs/operating/monitoring.md#holdfastnotready
  - name: HoldfastNotReady does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_ready{job="holdfast", instance="n1"}'
        values: '1x17 0 1x20'
      - series: 'up{job="holdfast", instance="n1"}'
        values: '1x40'
    alert_rule_test:
      - alertname: HoldfastNotReady
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastNoLeader fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_is_leader{job="holdfast", instance="n1", shard="1"}'
        values: '1x4 0x30'
    alert_rule_test:
      - alertname: HoldfastNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              shard: "1"
            exp_annotations:
              summary: "Holdfast: shard 1 has no leader"
              description: "No node has led the shard for half a minute: its SKUs are not sold. Shard 0 is the meta group: only membership changes are blocked."
              runbook: docs/operating/monitoring.md#holdfastnoleader
  - name: HoldfastNoLeader does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_is_leader{job="holdfast", instance="n1", shard="1"}'
        values: '0x40'
      - series: 'holdfast_cluster_is_leader{job="holdfast", instance="n2", shard="1"}'
        values: '1x40'
    alert_rule_test:
      - alertname: HoldfastNoLeader
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastReplicaDown fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_replica_down{job="holdfast", instance="n1", shard="2"}'
        values: '0x4 1x30'
    alert_rule_test:
      - alertname: HoldfastReplicaDown
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
              shard: "2"
            exp_annotations:
              summary: "Holdfast n1: shard 2 replica is down"
              description: "The replica failed and has been down for a minute."
              runbook: docs/operating/monitoring.md#holdfastreplicadown
  - name: HoldfastReplicaDown does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_replica_down{job="holdfast", instance="n1", shard="2"}'
        values: '0x17 1 0x20'
    alert_rule_test:
      - alertname: HoldfastReplicaDown
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastFsyncSlow fires
    interval: 30s
    input_series:
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.0512"}'
        values: '0+90x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.1024"}'
        values: '0+100x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - alertname: HoldfastFsyncSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its disk is slow"
              description: "The p99 of fsync exceeds 50 ms, which delays orders."
              runbook: docs/operating/monitoring.md#holdfastfsyncslow
  - name: HoldfastFsyncSlow does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.0256"}'
        values: '0+100x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.1024"}'
        values: '0+100x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - alertname: HoldfastFsyncSlow
        eval_time: 15m
        exp_alerts: []
  - name: HoldfastDiskStalled fires
    interval: 30s
    input_series:
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.8192"}'
        values: '0+100x9 999+100x30'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="1.6384"}'
        values: '0+100x9 1000+100x30'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x9 1000+100x30'
    alert_rule_test:
      - alertname: HoldfastDiskStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: disk stalled"
              description: "An fsync took over a second in the last ten minutes. The node exits at disk-stall-exit."
              runbook: docs/operating/monitoring.md#holdfastdiskstalled
  - name: HoldfastDiskStalled does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="0.8192"}'
        values: '0+100x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="1.6384"}'
        values: '0+100x40'
      - series: 'holdfast_wal_fsync_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - alertname: HoldfastDiskStalled
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastLogNearlyFull fires
    interval: 30s
    input_series:
      - series: 'holdfast_wal_used_bytes{job="holdfast", instance="n1"}'
        values: '50x4 85x36'
      - series: 'holdfast_limit_bytes{job="holdfast", instance="n1", bound="wal-soft-bytes"}'
        values: '100x40'
    alert_rule_test:
      - alertname: HoldfastLogNearlyFull
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its log is nearly full"
              description: "The log takes more than 80 % of wal-soft-bytes, above which nothing is admitted; at wal-hard-bytes the process ends."
              runbook: docs/operating/monitoring.md#holdfastlognearlyfull
  - name: HoldfastLogNearlyFull does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_wal_used_bytes{job="holdfast", instance="n1"}'
        values: '79x40'
      - series: 'holdfast_limit_bytes{job="holdfast", instance="n1", bound="wal-soft-bytes"}'
        values: '100x40'
    alert_rule_test:
      - alertname: HoldfastLogNearlyFull
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastMemoryNearlyFull fires
    interval: 30s
    input_series:
      - series: 'holdfast_memory_used_bytes{job="holdfast", instance="n1"}'
        values: '50x4 85x36'
      - series: 'holdfast_limit_bytes{job="holdfast", instance="n1", bound="memory-limit"}'
        values: '100x40'
    alert_rule_test:
      - alertname: HoldfastMemoryNearlyFull
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its memory is nearly full"
              description: "More than 80 % of memory-limit is in use. At 90 % the shards with a vote on this node admit no new orders."
              runbook: docs/operating/monitoring.md#holdfastmemorynearlyfull
  - name: HoldfastMemoryNearlyFull does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_memory_used_bytes{job="holdfast", instance="n1"}'
        values: '79x40'
      - series: 'holdfast_limit_bytes{job="holdfast", instance="n1", bound="memory-limit"}'
        values: '100x40'
    alert_rule_test:
      - alertname: HoldfastMemoryNearlyFull
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastMemoryNearlyFull does not fire without a limit
    interval: 30s
    input_series:
      - series: 'holdfast_memory_used_bytes{job="holdfast", instance="n1"}'
        values: '79x40'
      - series: 'holdfast_limit_bytes{job="holdfast", instance="n1", bound="memory-limit"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastMemoryNearlyFull
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastSoldOrdersEvicted fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_orders_total{job="holdfast", instance="n1", event="evicted_early"}'
        values: '0x4 3x36'
    alert_rule_test:
      - alertname: HoldfastSoldOrdersEvicted
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: sold orders left memory early"
              description: "Memory is short. Returns and repeated payments for the evicted orders get 404."
              runbook: docs/operating/monitoring.md#holdfastsoldordersevicted
  - name: HoldfastSoldOrdersEvicted does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_orders_total{job="holdfast", instance="n1", event="evicted_early"}'
        values: '3x40'
    alert_rule_test:
      - alertname: HoldfastSoldOrdersEvicted
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastSnapshotFailing fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_snapshots_total{job="holdfast", instance="n1", shard="1", result="failed"}'
        values: '0x4 1 2 3x34'
    alert_rule_test:
      - alertname: HoldfastSnapshotFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: snapshots fail"
              description: "More than one snapshot failed within an hour. The log cannot be truncated."
              runbook: docs/operating/monitoring.md#holdfastsnapshotfailing
  - name: HoldfastSnapshotFailing does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_snapshots_total{job="holdfast", instance="n1", shard="1", result="failed"}'
        values: '0x4 1x36'
      - series: 'holdfast_cluster_snapshots_total{job="holdfast", instance="n1", shard="1", result="taken"}'
        values: '0+1x40'
    alert_rule_test:
      - alertname: HoldfastSnapshotFailing
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastFlushLag fires
    interval: 30s
    input_series:
      - series: 'holdfast_storage_lag_seconds{job="holdfast", instance="n1", shard="1", sink="postgres"}'
        values: '0+30x40'
    alert_rule_test:
      - alertname: HoldfastFlushLag
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
              sink: "postgres"
            exp_annotations:
              summary: "Holdfast n1: postgres is behind"
              description: "A change has waited for storage for more than a minute. Sales continue; memory grows."
              runbook: docs/operating/monitoring.md#holdfastflushlag
  - name: HoldfastFlushLag does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_storage_lag_seconds{job="holdfast", instance="n1", shard="1", sink="postgres"}'
        values: '0+30x10 0x30'
    alert_rule_test:
      - alertname: HoldfastFlushLag
        eval_time: 15m
        exp_alerts: []
  - name: HoldfastSinkFailing fires
    interval: 30s
    input_series:
      - series: 'holdfast_storage_failing{job="holdfast", instance="n1", shard="1", sink="postgres"}'
        values: '0x4 1x36'
    alert_rule_test:
      - alertname: HoldfastSinkFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
              sink: "postgres"
            exp_annotations:
              summary: "Holdfast n1: postgres cannot be written, or is far behind"
              description: "For two minutes, every flush has failed or the backlog has been full. Sales continue; memory grows."
              runbook: docs/operating/monitoring.md#holdfastsinkfailing
  - name: HoldfastSinkFailing does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_storage_failing{job="holdfast", instance="n1", shard="1", sink="postgres"}'
        values: '0x17 1 0x22'
    alert_rule_test:
      - alertname: HoldfastSinkFailing
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastOverloaded fires
    interval: 30s
    input_series:
      - series: 'holdfast_api_overloaded_total{job="holdfast", instance="n1", bound="max-pending"}'
        values: '0+300x40'
    alert_rule_test:
      - alertname: HoldfastOverloaded
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
              bound: "max-pending"
            exp_annotations:
              summary: "Holdfast n1: requests run into max-pending"
              description: "More than one request a second has been refused as overloaded for two minutes."
              runbook: docs/operating/monitoring.md#holdfastoverloaded
  - name: HoldfastOverloaded does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_api_overloaded_total{job="holdfast", instance="n1", bound="max-pending"}'
        values: '0+20x40'
    alert_rule_test:
      - alertname: HoldfastOverloaded
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastCartUnresolved fires
    interval: 30s
    input_series:
      - series: 'holdfast_cart_unresolved_seconds{job="holdfast", instance="n1"}'
        values: '0+30x40'
    alert_rule_test:
      - alertname: HoldfastCartUnresolved
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: lines of a cart do not follow their order"
              description: "A SKU has not acknowledged the decision of a cart for over a minute."
              runbook: docs/operating/monitoring.md#holdfastcartunresolved
  - name: HoldfastCartUnresolved does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cart_unresolved_seconds{job="holdfast", instance="n1"}'
        values: '50+0x40'
    alert_rule_test:
      - alertname: HoldfastCartUnresolved
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastQueueIdleStock fires
    interval: 30s
    input_series:
      - series: 'holdfast_queue_idle_stock_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '0+30x40'
    alert_rule_test:
      - alertname: HoldfastQueueIdleStock
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: users wait while stock is idle"
              description: "A SKU with a queue has had available units but no lasting order for over a minute."
              runbook: docs/operating/monitoring.md#holdfastqueueidlestock
  - name: HoldfastQueueIdleStock does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_queue_idle_stock_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '50+0x40'
    alert_rule_test:
      - alertname: HoldfastQueueIdleStock
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastReleaseLag fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="0.1"}'
        values: '0+90x40'
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="0.25"}'
        values: '0+100x40'
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - alertname: HoldfastReleaseLag
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: holds are released late"
              description: "The p99 of release lag exceeds 100 ms. The promise is 50 ms."
              runbook: docs/operating/monitoring.md#holdfastreleaselag
  - name: HoldfastReleaseLag does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="0.05"}'
        values: '0+100x40'
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="0.1"}'
        values: '0+100x40'
      - series: 'holdfast_actors_release_lag_seconds_bucket{job="holdfast", instance="n1", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - alertname: HoldfastReleaseLag
        eval_time: 15m
        exp_alerts: []
  - name: HoldfastUnknownOutcomes fires
    interval: 30s
    input_series:
      - series: 'holdfast_api_problems_total{job="holdfast", instance="n1", code="outcome_unknown"}'
        values: '0x10 3x30'
    alert_rule_test:
      - alertname: HoldfastUnknownOutcomes
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: outcomes are unknown"
              description: "Clients got outcome_unknown in the last five minutes; they must retry with the same key."
              runbook: docs/operating/monitoring.md#holdfastunknownoutcomes
  - name: HoldfastUnknownOutcomes does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_api_problems_total{job="holdfast", instance="n1", code="outcome_unknown"}'
        values: '3x40'
      - series: 'holdfast_api_problems_total{job="holdfast", instance="n1", code="sold_out"}'
        values: '0+9x40'
    alert_rule_test:
      - alertname: HoldfastUnknownOutcomes
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastClockSkew fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_clock_ahead_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '0x4 -0.4x36'
      - series: 'holdfast_limit_seconds{job="holdfast", instance="n1", bound="max-clock-skew"}'
        values: '0.5x40'
    alert_rule_test:
      - alertname: HoldfastClockSkew
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
              shard: "1"
            exp_annotations:
              summary: "Holdfast n1: its clock does not agree with the log"
              description: "Log time and the machine's clock differ by more than half of max-clock-skew. A restart may be refused."
              runbook: docs/operating/monitoring.md#holdfastclockskew
  - name: HoldfastClockSkew does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_clock_ahead_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '0.02x40'
      - series: 'holdfast_limit_seconds{job="holdfast", instance="n1", bound="max-clock-skew"}'
        values: '0.5x40'
    alert_rule_test:
      - alertname: HoldfastClockSkew
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastAuditLogFailing fires
    interval: 30s
    input_series:
      - series: 'holdfast_audit_failures_total{job="holdfast", instance="n1"}'
        values: '0x10 1x30'
    alert_rule_test:
      - alertname: HoldfastAuditLogFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: the audit log cannot be written"
              description: "Administrative changes are refused until a line can be written again. Orders are not."
              runbook: docs/operating/monitoring.md#holdfastauditlogfailing
  - name: HoldfastAuditLogFailing does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_audit_failures_total{job="holdfast", instance="n1"}'
        values: '2x40'
    alert_rule_test:
      - alertname: HoldfastAuditLogFailing
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastReloadFailing fires
    interval: 30s
    input_series:
      - series: 'holdfast_secrets_stale{job="holdfast", instance="n1"}'
        values: '1x40'
    alert_rule_test:
      - alertname: HoldfastReloadFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: a key, password or certificate cannot be reloaded"
              description: "The previous version is still in use, but a restart may fail. Correct the file that the log names."
              runbook: docs/operating/monitoring.md#holdfastreloadfailing
  - name: HoldfastReloadFailing does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_secrets_stale{job="holdfast", instance="n1"}'
        values: '0x18 1 1 0x20'
    alert_rule_test:
      - alertname: HoldfastReloadFailing
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastCertificateExpiring fires
    interval: 30s
    input_series:
      - series: 'holdfast_api_certificate_not_after_timestamp_seconds{job="holdfast", instance="n1"}'
        values: '1000000x40'
    alert_rule_test:
      - alertname: HoldfastCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its certificate expires within two weeks"
              description: "Clients reject an expired certificate. Replace its files."
              runbook: docs/operating/monitoring.md#holdfastcertificateexpiring
  - name: HoldfastCertificateExpiring does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_api_certificate_not_after_timestamp_seconds{job="holdfast", instance="n1"}'
        values: '2000000x40'
      - series: 'holdfast_api_certificate_not_after_timestamp_seconds{job="holdfast", instance="plain"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastCertificateExpiring
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastFeedReaderBehind fires
    interval: 30s
    input_series:
      - series: 'holdfast_feed_reader_lag_seconds{job="holdfast", instance="n1", reader="search"}'
        values: '501x40'
      - series: 'holdfast_feed_retention_seconds{job="holdfast", instance="n1"}'
        values: '1000x40'
    alert_rule_test:
      - alertname: HoldfastFeedReaderBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              reader: "search"
            exp_annotations:
              summary: "Holdfast: search is far behind the change feed"
              description: "The reader's lag exceeds half of the feed's retention. Its cursor will expire."
              runbook: docs/operating/monitoring.md#holdfastfeedreaderbehind
  - name: HoldfastFeedReaderBehind does not fire
    interval: 30s
    input_series: # The reader has moved from n1 to n2.
      - series: 'holdfast_feed_reader_lag_seconds{job="holdfast", instance="n1", reader="search"}'
        values: '900x40'
      - series: 'holdfast_feed_reader_lag_seconds{job="holdfast", instance="n2", reader="search"}'
        values: '499x40'
      - series: 'holdfast_feed_retention_seconds{job="holdfast", instance="n1"}'
        values: '1000x40'
    alert_rule_test:
      - alertname: HoldfastFeedReaderBehind
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastRestarting fires
    interval: 30s
    input_series:
      - series: 'process_start_time_seconds{job="holdfast", instance="n1"}'
        values: '1 1 2 2 3 3 4x34'
    alert_rule_test:
      - alertname: HoldfastRestarting
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: restart loop"
              description: "The process started more than twice within 15 minutes."
              runbook: docs/operating/monitoring.md#holdfastrestarting
  - name: HoldfastRestarting does not fire
    interval: 30s
    input_series:
      - series: 'process_start_time_seconds{job="holdfast", instance="n1"}'
        values: '1 1 2 2x37'
    alert_rule_test:
      - alertname: HoldfastRestarting
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastPanic fires
    interval: 30s
    input_series:
      - series: 'holdfast_api_panics_total{job="holdfast", instance="n1"}'
        values: '0x10 1x30'
      - series: 'holdfast_actors_replica_faults_total{job="holdfast", instance="n1"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastPanic
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: panic"
              description: "A request or a replica failed with an internal error within 15 minutes."
              runbook: docs/operating/monitoring.md#holdfastpanic
  - name: HoldfastPanic does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_api_panics_total{job="holdfast", instance="n1"}'
        values: '1x40'
      - series: 'holdfast_actors_replica_faults_total{job="holdfast", instance="n1"}'
        values: '2x40'
    alert_rule_test:
      - alertname: HoldfastPanic
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastSKUBroken fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_broken_skus{job="holdfast", instance="n1"}'
        values: '0x10 1x30'
    alert_rule_test:
      - alertname: HoldfastSKUBroken
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: a SKU is frozen: its counters do not add up"
              description: "An invariant of a SKU did not hold, and all changes of it are refused. Nothing more of it is sold."
              runbook: docs/operating/monitoring.md#holdfastskubroken
  - name: HoldfastSKUBroken does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_broken_skus{job="holdfast", instance="n1"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastSKUBroken
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastDrawWaiting fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_sealed_draw_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '60+30x40'
    alert_rule_test:
      - alertname: HoldfastDrawWaiting
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: a draw waits for its public value"
              description: "The entry period ended over ten minutes ago. Without the value, all entries lose at closes_at."
              runbook: docs/operating/monitoring.md#holdfastdrawwaiting
  - name: HoldfastDrawWaiting does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_sealed_draw_seconds{job="holdfast", instance="n1", shard="1"}'
        values: '0x10 0+30x30'
    alert_rule_test:
      - alertname: HoldfastDrawWaiting
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastSKUsRecovering fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_recovering_skus{job="holdfast", instance="n1", shard="1"}'
        values: '0x10 1x30'
    alert_rule_test:
      - alertname: HoldfastSKUsRecovering
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: SKUs are frozen after a restore"
              description: "They refuse new orders, and their holds do not expire, until an operator reopens them."
              runbook: docs/operating/monitoring.md#holdfastskusrecovering
  - name: HoldfastSKUsRecovering does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_recovering_skus{job="holdfast", instance="n1", shard="1"}'
        values: '1x10 0x30'
    alert_rule_test:
      - alertname: HoldfastSKUsRecovering
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastSKUAutoFrozen fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_auto_frozen_skus{job="holdfast", instance="n1", shard="1"}'
        values: '0x10 1x30'
    alert_rule_test:
      - alertname: HoldfastSKUAutoFrozen
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: a SKU has frozen itself"
              description: "A SKU exceeded a limit of its setting auto_freeze, and refuses new orders. Holds can still be paid."
              runbook: docs/operating/monitoring.md#holdfastskuautofrozen
  - name: HoldfastSKUAutoFrozen does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_auto_frozen_skus{job="holdfast", instance="n1", shard="1"}'
        values: '1x10 0x30'
    alert_rule_test:
      - alertname: HoldfastSKUAutoFrozen
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastShortfall fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_shortfall_skus{job="holdfast", instance="n1", shard="1"}'
        values: '0x10 1x30'
    alert_rule_test:
      - alertname: HoldfastShortfall
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: a SKU has a shortfall"
              description: "A stock count found fewer units than are held or sold. Holds can still be paid."
              runbook: docs/operating/monitoring.md#holdfastshortfall
  - name: HoldfastShortfall does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_shortfall_skus{job="holdfast", instance="n1", shard="1"}'
        values: '1x10 0x30'
    alert_rule_test:
      - alertname: HoldfastShortfall
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastNodeUnreachable fires
    interval: 30s
    input_series:
      - series: 'holdfast_membership_nodes_unreachable{job="holdfast", instance="n1"}'
        values: '0x4 1x30'
      - series: 'holdfast_membership_nodes_unreachable{job="holdfast", instance="n2"}'
        values: '0x4 1x30'
    alert_rule_test:
      - alertname: HoldfastNodeUnreachable
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: 1 nodes are unreachable"
              description: "A node of the cluster has not answered for two minutes. Fault tolerance is reduced."
              runbook: docs/operating/monitoring.md#holdfastnodeunreachable
  - name: HoldfastNodeUnreachable does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_membership_nodes_unreachable{job="holdfast", instance="n1"}'
        values: '0x17 1 1 0x20'
    alert_rule_test:
      - alertname: HoldfastNodeUnreachable
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastReplicaDiverged fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_hash_disagreements_total{job="holdfast", instance="n1"}'
        values: '0x4 1x30'
    alert_rule_test:
      - alertname: HoldfastReplicaDiverged
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: a replica differs from the others"
              description: "Its state hash differs from the majority. It has stopped serving and stays down until it is rebuilt."
              runbook: docs/operating/monitoring.md#holdfastreplicadiverged
  - name: HoldfastReplicaDiverged does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_hash_disagreements_total{job="holdfast", instance="n1"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastReplicaDiverged
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastClocksDisagree fires
    interval: 30s
    input_series:
      - series: 'holdfast_actors_clock_disagreements_total{job="holdfast", instance="n1"}'
        values: '0x14 1x30'
      - series: 'holdfast_membership_clock_offset_seconds{job="holdfast", instance="n1"}'
        values: '0.01x40'
      - series: 'holdfast_limit_seconds{job="holdfast", instance="n1", bound="max-clock-skew"}'
        values: '0.5x40'
      - series: 'holdfast_membership_clock_offset_seconds{job="holdfast", instance="n2"}'
        values: '-0.3x40'
      - series: 'holdfast_limit_seconds{job="holdfast", instance="n2", bound="max-clock-skew"}'
        values: '0.5x40'
    alert_rule_test:
      - alertname: HoldfastClocksDisagree
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its clock and those of other nodes differ"
              description: "Clocks of the cluster differ by more than half of max-clock-skew, or a leader transferred leadership because of skew within five minutes."
              runbook: docs/operating/monitoring.md#holdfastclocksdisagree
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n2"
            exp_annotations:
              summary: "Holdfast n2: its clock and those of other nodes differ"
              description: "Clocks of the cluster differ by more than half of max-clock-skew, or a leader transferred leadership because of skew within five minutes."
              runbook: docs/operating/monitoring.md#holdfastclocksdisagree
  - name: HoldfastClocksDisagree does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_actors_clock_disagreements_total{job="holdfast", instance="n1"}'
        values: '2x40'
      - series: 'holdfast_membership_clock_offset_seconds{job="holdfast", instance="n1"}'
        values: '0.2x40'
      - series: 'holdfast_limit_seconds{job="holdfast", instance="n1", bound="max-clock-skew"}'
        values: '0.5x40'
    alert_rule_test:
      - alertname: HoldfastClocksDisagree
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastReplicaStalled fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_stalled_followers{job="holdfast", instance="n1", shard="2"}'
        values: '0x4 1x30'
      - series: 'holdfast_cluster_stalled_followers{job="holdfast", instance="n2", shard="2"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastReplicaStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
              shard: "2"
            exp_annotations:
              summary: "Holdfast: a replica of shard 2 is stalled"
              description: "The replica responds to heartbeats but has replicated nothing for a minute."
              runbook: docs/operating/monitoring.md#holdfastreplicastalled
  - name: HoldfastReplicaStalled does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_stalled_followers{job="holdfast", instance="n1", shard="2"}'
        values: '0x19 1 0x20'
    alert_rule_test:
      - alertname: HoldfastReplicaStalled
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastStandbyBehind fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_standby_behind{job="holdfast", instance="n1"}'
        values: '0 1x40'
    alert_rule_test:
      - alertname: HoldfastStandbyBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: the standby site does not keep up"
              description: "A standby replica is missing, down or too far behind, or a switch is unfinished."
              runbook: docs/operating/monitoring.md#holdfaststandbybehind
  - name: HoldfastStandbyBehind does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_standby_behind{job="holdfast", instance="n1"}'
        values: '0x38 1 1'
    alert_rule_test:
      - alertname: HoldfastStandbyBehind
        eval_time: 20m
        exp_alerts: []
  - name: HoldfastZoneAtRisk fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_zone_at_risk{job="holdfast", instance="n1"}'
        values: '0 1x40'
    alert_rule_test:
      - alertname: HoldfastZoneAtRisk
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: the cluster depends on one zone"
              description: "One zone has half or more of the voters of a shard or of the meta group."
              runbook: docs/operating/monitoring.md#holdfastzoneatrisk
  - name: HoldfastZoneAtRisk does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_zone_at_risk{job="holdfast", instance="n1"}'
        values: '0x38 1 1'
    alert_rule_test:
      - alertname: HoldfastZoneAtRisk
        eval_time: 20m
        exp_alerts: []
  - name: HoldfastChangeStuck fires
    interval: 30s
    input_series:
      - series: 'holdfast_membership_change_steps_remaining{job="holdfast", instance="n1"}'
        values: '0 5 4x40'
      - series: 'holdfast_membership_change_steps_remaining{job="holdfast", instance="n2"}'
        values: '0 5 4x40'
    alert_rule_test:
      - alertname: HoldfastChangeStuck
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast"
            exp_annotations:
              summary: "Holdfast: membership change is stuck"
              description: "No step has completed for 15 minutes."
              runbook: docs/operating/monitoring.md#holdfastchangestuck
  - name: HoldfastChangeStuck does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_membership_change_steps_remaining{job="holdfast", instance="n1"}'
        values: '0 40-1x39'
    alert_rule_test:
      - alertname: HoldfastChangeStuck
        eval_time: 20m
        exp_alerts: []
  - name: HoldfastPeerCertificateExpiring fires
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_peer_certificate_not_after_timestamp_seconds{job="holdfast", instance="n1"}'
        values: '1200000x40'
    alert_rule_test:
      - alertname: HoldfastPeerCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast"
              instance: "n1"
            exp_annotations:
              summary: "Holdfast n1: its peer certificate expires within two weeks"
              description: "Peers reject an expired certificate. Replace its files."
              runbook: docs/operating/monitoring.md#holdfastpeercertificateexpiring
  - name: HoldfastPeerCertificateExpiring does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_cluster_peer_certificate_not_after_timestamp_seconds{job="holdfast", instance="n1"}'
        values: '1300000x40'
      - series: 'holdfast_cluster_peer_certificate_not_after_timestamp_seconds{job="holdfast", instance="n2"}'
        values: '0x40'
    alert_rule_test:
      - alertname: HoldfastPeerCertificateExpiring
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastRelayStalled fires
    interval: 30s
    input_series:
      - series: 'up{job="holdfast-relay", instance="down"}'
        values: '0x40'
      - series: 'holdfast_relay_pending_timestamp_seconds{job="holdfast-relay", instance="blocked"}'
        values: '1x40'
      - series: 'holdfast_relay_failures_total{job="holdfast-relay", instance="alone", reason="feed"}'
        values: '0+2x40'
    alert_rule_test:
      - alertname: HoldfastRelayStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "holdfast-relay"
              instance: "down"
            exp_annotations:
              summary: "Holdfast relay down: events do not arrive"
              description: "For five minutes, the relay has been down, more than a minute behind, or unable to read the feed."
              runbook: docs/operating/monitoring.md#holdfastrelaystalled
          - exp_labels:
              severity: "page"
              job: "holdfast-relay"
              instance: "blocked"
            exp_annotations:
              summary: "Holdfast relay blocked: events do not arrive"
              description: "For five minutes, the relay has been down, more than a minute behind, or unable to read the feed."
              runbook: docs/operating/monitoring.md#holdfastrelaystalled
          - exp_labels:
              severity: "page"
              job: "holdfast-relay"
              instance: "alone"
            exp_annotations:
              summary: "Holdfast relay alone: events do not arrive"
              description: "For five minutes, the relay has been down, more than a minute behind, or unable to read the feed."
              runbook: docs/operating/monitoring.md#holdfastrelaystalled
  - name: HoldfastRelayStalled does not fire
    interval: 30s
    input_series:
      - series: 'up{job="holdfast-relay", instance="idle"}'
        values: '1x40'
      - series: 'holdfast_relay_pending_timestamp_seconds{job="holdfast-relay", instance="idle"}'
        values: '0x40'
      - series: 'holdfast_relay_pending_timestamp_seconds{job="holdfast-relay", instance="busy"}'
        values: '1+30x40'
      - series: 'holdfast_relay_failures_total{job="holdfast-relay", instance="busy", reason="too_large"}'
        values: '0+9x40'
      - series: 'holdfast_relay_failures_total{job="holdfast-relay", instance="idle", reason="feed"}'
        values: '0x8 9x32'
    alert_rule_test:
      - alertname: HoldfastRelayStalled
        eval_time: 10m
        exp_alerts: []
  - name: HoldfastRelaySkippedEvents fires
    interval: 30s
    input_series:
      - series: 'holdfast_relay_skipped_events{job="holdfast-relay", instance="r1"}'
        values: '1x130'
    alert_rule_test:
      - alertname: HoldfastRelaySkippedEvents
        eval_time: 61m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "holdfast-relay"
              instance: "r1"
            exp_annotations:
              summary: "Holdfast relay r1: skipped events have not been delivered"
              description: "An event was set aside more than an hour ago. Resend it, or delete its file."
              runbook: docs/operating/monitoring.md#holdfastrelayskippedevents
  - name: HoldfastRelaySkippedEvents does not fire
    interval: 30s
    input_series:
      - series: 'holdfast_relay_skipped_events{job="holdfast-relay", instance="r1"}'
        values: '1x100 0x30'
    alert_rule_test:
      - alertname: HoldfastRelaySkippedEvents
        eval_time: 61m
        exp_alerts: []
