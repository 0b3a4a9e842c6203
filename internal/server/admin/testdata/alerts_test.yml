# Unit tests for the alerts: promtool test rules alerts_test.yml
# Each test checks a time at which the alert must be quiet, and one at which it must fire.
rule_files: [../../../../monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="unkai-never-up",instance="n1"}', values: '_x5 0x20'}
      - {series: 'unkai_ready{job="unkai-not-ready",instance="n1"}', values: '1x4 0x20'}
      - {series: 'unkai_ready{job="unkai-vanished",instance="n1"}', values: '1x4 stale'}
      - {series: 'unkai_ready{job="unkai-degraded",instance="n1"}', values: '1x4 0x20'}
      - {series: 'unkai_ready{job="unkai-degraded",instance="n2"}', values: '1x25'}
      - {series: 'up{job="unkai-exporter",instance="n1"}', values: '1x25'}
    alert_rule_test:
      - {eval_time: 5m, alertname: UnkaiDown, exp_alerts: []}
      - eval_time: 20m
        alertname: UnkaiDown
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai-never-up}
            exp_annotations:
              summary: "unkai-never-up: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs."
          - exp_labels: {severity: critical, job: unkai-not-ready}
            exp_annotations:
              summary: "unkai-not-ready: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs."
          - exp_labels: {severity: critical, job: unkai-vanished}
            exp_annotations:
              summary: "unkai-vanished: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs."

  - interval: 1m
    input_series:
      - {series: 'unkai_survives_writes_nodes{job="unkai",instance="n1"}', values: '1x4 -1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiKeysUnavailable, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiKeysUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai}
            exp_annotations:
              summary: "unkai: some keys are unavailable"
              description: "Some buckets have no read or write quorum. `unkai status` lists the nodes to recover."

  - interval: 1m
    input_series:
      - {series: 'unkai_survives_writes_nodes{job="unkai",instance="n1"}', values: '0x20'}
      - {series: 'unkai_managers{job="unkai",instance="n1"}', values: '3x20'}
      - {series: 'unkai_survives_writes_nodes{job="unkai-single",instance="n1"}', values: '0x20'}
      - {series: 'unkai_managers{job="unkai-single",instance="n1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiNoNodeMayFail, exp_alerts: []}
      - eval_time: 6m
        alertname: UnkaiNoNodeMayFail
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: the cluster tolerates 0 node failures"
              description: "If another node fails, some keys cannot be written. Do not restart any node. `unkai status` shows which node is down."

  - interval: 1m
    input_series:
      - {series: 'up{job="unkai",instance="n1"}', values: '1x4 0x10'}
      - {series: 'unkai_ready{job="unkai",instance="n2"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 6m, alertname: UnkaiNotServing, exp_alerts: []}
      - eval_time: 8m
        alertname: UnkaiNotServing
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 is not serving clients"
              description: "The process is down or not ready. Check GET /readyz and the log."

  - interval: 1m
    input_series:
      - {series: 'unkai_join_foreign_addresses{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiClusterSplit, exp_alerts: []}
      - eval_time: 5m
        alertname: UnkaiClusterSplit
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 has a --join address that belongs to another cluster"
              description: "The clusters do not share keys. `unkai status` on that instance says how to merge them."

  - interval: 1m
    input_series:
      - {series: 'unkai_clock_offset_seconds{job="unkai",instance="n1"}', values: '0.5x4 -2x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiClockSkew, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 reports a wrong system clock"
              description: "`unkai status` on that instance names the clock. Synchronize it before a majority of the clocks is wrong."

  - interval: 1m
    input_series:
      - {series: 'unkai_clock_verified{job="unkai",instance="n1"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: UnkaiClockUnverified, exp_alerts: []}
      - eval_time: 11m
        alertname: UnkaiClockUnverified
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 finds no majority of clocks that agree"
              description: "Keys may expire late. Start the nodes that are down, synchronize all clocks, and finish any rolling upgrade."

  - interval: 1m
    input_series:
      - {series: 'unkai_store_full{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiFull, exp_alerts: []}
      - eval_time: 5m
        alertname: UnkaiFull
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 is full and rejects writes that need more space"
              description: "Reads and deletes still work. Add nodes, delete keys, or give the node more disk space or memory."

  - interval: 1m
    input_series:
      - {series: 'unkai_store_used_bytes{job="unkai",instance="n1"}', values: '90x20'}
      - {series: 'unkai_store_limit_bytes{job="unkai",instance="n1"}', values: '100x20'}
      - {series: 'unkai_store_used_bytes{job="unkai",instance="n2"}', values: '90x20'}
      - {series: 'unkai_store_limit_bytes{job="unkai",instance="n2"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: UnkaiNearlyFull, exp_alerts: []}
      - eval_time: 11m
        alertname: UnkaiNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 is 90% full"
              description: "At 100%, the node rejects writes that need more space. Add nodes, delete keys, or give it more disk space or memory."

  - interval: 1m
    input_series:
      - {series: 'unkai_store_damaged_records_total{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiDamaged, exp_alerts: []}
      - eval_time: 6m
        alertname: UnkaiDamaged
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 has detected corrupt records"
              description: "The node restores them from other replicas, if there are any. Check its disk and memory for hardware faults."

  - interval: 1m
    input_series:
      - {series: 'unkai_connections_panicked_total{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiPanicked, exp_alerts: []}
      - eval_time: 6m
        alertname: UnkaiPanicked
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 closed client connections after a panic"
              description: "This is a bug. Please report it with the stack trace from the log."

  - interval: 1m
    input_series:
      - {series: 'unkai_tls_expires_seconds{job="unkai",instance="n1"}', values: '605100x20'}
      - {series: 'unkai_tls_expires_seconds{job="unkai",instance="n2"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiCertificateExpires, exp_alerts: []}
      - eval_time: 10m
        alertname: UnkaiCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "The certificate of n1 expires in 6d 23h 55m 0s"
              description: "Clients and nodes reject an expired certificate. Replace the file; it is reloaded automatically."

  - interval: 1m
    input_series:
      - {series: 'unkai_operations_failed_total{job="unkai",instance="n1"}', values: '0+1x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: UnkaiOperationsFail, exp_alerts: []}
      - eval_time: 12m
        alertname: UnkaiOperationsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 has been failing client operations for 10 minutes"
              description: "Run `unkai slow` and check the log for the cause."

  - interval: 1m
    input_series:
      - {series: 'unkai_connections_rejected_total{job="unkai",instance="n1"}', values: '0+1x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: UnkaiConnectionsRejected, exp_alerts: []}
      - eval_time: 12m
        alertname: UnkaiConnectionsRejected
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 has been rejecting client connections for 10 minutes"
              description: "The connection limit is reached. Raise --max-connections, or find the clients that hold connections open."

  - interval: 1m
    input_series:
      - {series: 'unkai_operations_failed_total{job="unkai",instance="n1"}', values: '0+1x10 60+50x20'}
      - {series: 'unkai_request_duration_seconds_count{job="unkai",instance="n1"}', values: '0+1000x31'}
    alert_rule_test:
      - {eval_time: 10m, alertname: UnkaiHighErrorRate, exp_alerts: []}
      - eval_time: 20m
        alertname: UnkaiHighErrorRate
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai}
            exp_annotations:
              summary: "unkai: 5% of client operations fail"
              description: "Run `unkai status` and `unkai slow` for the cause."

  - interval: 1m
    input_series:
      - {series: 'unkai_request_duration_seconds_bucket{job="unkai",instance="n1",le="0.25"}', values: '0+100x10 1000+0x30'}
      - {series: 'unkai_request_duration_seconds_bucket{job="unkai",instance="n1",le="0.5"}', values: '0+100x40'}
      - {series: 'unkai_request_duration_seconds_bucket{job="unkai",instance="n1",le="+Inf"}', values: '0+100x40'}
    alert_rule_test:
      - {eval_time: 15m, alertname: UnkaiHighLatency, exp_alerts: []}
      - eval_time: 25m
        alertname: UnkaiHighLatency
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "The p99 latency of n1 is above 250 ms"
              description: "`unkai slow` shows where operations spend their time."

  - interval: 1m
    input_series:
      - {series: 'unkai_fsync_duration_seconds_bucket{job="unkai",instance="n1",le="0.1"}', values: '0+100x10 1000+0x30'}
      - {series: 'unkai_fsync_duration_seconds_bucket{job="unkai",instance="n1",le="0.25"}', values: '0+100x40'}
      - {series: 'unkai_fsync_duration_seconds_bucket{job="unkai",instance="n1",le="+Inf"}', values: '0+100x40'}
    alert_rule_test:
      - {eval_time: 15m, alertname: UnkaiSlowFsync, exp_alerts: []}
      - eval_time: 25m
        alertname: UnkaiSlowFsync
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "The p99 fsync latency of n1 is above 100 ms"
              description: "Writes wait for the disk. Check whether it is overloaded or failing."

  - interval: 1m
    input_series:
      - {series: 'unkai_job_running{job="unkai",instance="n1"}', values: '1x60'}
      - {series: 'unkai_job_moved_replicas{job="unkai",instance="n1"}', values: '0+1x20 20x40'}
      - {series: 'unkai_job_running{job="unkai-paused",instance="n1"}', values: '1x60'}
      - {series: 'unkai_job_paused{job="unkai-paused",instance="n1"}', values: '1x60'}
      - {series: 'unkai_job_running{job="unkai-slow",instance="n1"}', values: '1x60'}
      - {series: 'unkai_moved_bytes_total{job="unkai-slow",instance="n1"}', values: '0+1x60'}
    alert_rule_test:
      - {eval_time: 40m, alertname: UnkaiJobStuck, exp_alerts: []}
      - eval_time: 55m
        alertname: UnkaiJobStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: the running job makes no progress"
              description: "`unkai jobs` shows what the job is waiting for."

  - interval: 1m
    input_series:
      - {series: 'unkai_expiry_backlog_seconds{job="unkai",instance="n1"}', values: '0+30x60'}
      - {series: 'unkai_expiry_backlog_seconds{job="unkai",instance="n2"}', values: '900x20 5x40'}
    alert_rule_test:
      - {eval_time: 35m, alertname: UnkaiExpiryBehind, exp_alerts: []}
      - eval_time: 50m
        alertname: UnkaiExpiryBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 removes expired keys or tombstones too slowly"
              description: "Check `unkai status` for nodes that are down, and the node's CPU and disk load."

  - interval: 1m
    input_series:
      - {series: 'unkai_unreconciled{job="unkai",instance="n1"}', values: '3x20 0 3x40'}
    alert_rule_test:
      - {eval_time: 40m, alertname: UnkaiReplicasUnrepaired, exp_alerts: []}
      - eval_time: 55m
        alertname: UnkaiReplicasUnrepaired
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: replicas have differed for 30 minutes"
              description: "Check `unkai status` for nodes that are down or full, then run `unkai repair`."

  - interval: 1m
    input_series:
      - {series: 'unkai_backup_last_success_timestamp_seconds{job="unkai",instance="n1"}', values: '-92400x9 stale'}
      - {series: 'unkai_backup_last_success_timestamp_seconds{job="unkai",instance="n2"}', values: '-200000x9 stale'}
    alert_rule_test:
      - {eval_time: 15m, alertname: UnkaiBackupTooOld, exp_alerts: []}
      - eval_time: 40m
        alertname: UnkaiBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: the last backup completed 1d 2h 20m 0s ago"
              description: "Check the schedule and the output of `unkai backup`."

  - interval: 1m
    input_series:
      - {series: 'unkai_store_unusable{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiStoreUnusable, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiStoreUnusable
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai, instance: n1}
            exp_annotations:
              summary: "The store of n1 is damaged, missing or outdated"
              description: "Keep its files. `unkai status` gives the reason and the next step. See docs/RECOVERY.md."

  - interval: 1m
    input_series:
      - {series: 'unkai_buckets_suspect{job="unkai",instance="n1"}', values: '0x4 2x10'}
      - {series: 'unkai_buckets_lost{job="unkai",instance="n1"}', values: '0x4 3x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiDataLoss, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiDataLoss
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: 5 buckets may lack data after a recovery"
              description: "Follow the steps in `unkai status`, then run `unkai recover --acknowledge`."

  - interval: 1m
    input_series:
      - {series: 'unkai_nodes_lost_hints{job="unkai",instance="n1"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiHintsLost, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiHintsLost
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: writes to always-writable keys may be lost"
              description: "Check the disk of the node that `unkai status` names, then run `unkai recover --acknowledge`."

  - interval: 1m
    input_series:
      - {series: 'unkai_incarnations_used{job="unkai",instance="n1"}', values: '0x4 40000x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: UnkaiIncarnationsLow, exp_alerts: []}
      - eval_time: 7m
        alertname: UnkaiIncarnationsLow
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai has used 40000 of its 65535 node incarnations"
              description: "At the limit, no node can join. `unkai status` says what to do."

  - interval: 1m
    input_series:
      - {series: 'unkai_node_slow{job="unkai",instance="n1",peer="c3",cause="disk"}', values: '1+0x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: UnkaiNodeSlow, exp_alerts: []}
      - eval_time: 5m
        alertname: UnkaiNodeSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, peer: c3, cause: disk}
            exp_annotations:
              summary: "Node c3 is slow (disk)"
              description: "Requests avoid it. `unkai status` shows whether the cluster still tolerates a failure."

  - interval: 1m
    input_series:
      - {series: 'unkai_node_impaired{job="unkai",instance="n1",peer="c3",task="topology",effect="down"}', values: '1+0x10'}
      - {series: 'unkai_node_impaired{job="unkai",instance="n1",peer="b2",task="repair",effect="degraded"}', values: '1+0x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: UnkaiNodeImpaired, exp_alerts: []}
      - {eval_time: 4m, alertname: UnkaiNodeDegraded, exp_alerts: []}
      - eval_time: 6m
        alertname: UnkaiNodeImpaired
        exp_alerts:
          - exp_labels: {severity: critical, job: unkai, peer: c3, task: topology}
            exp_annotations:
              summary: "Node c3 does not count towards fault tolerance (topology)"
              description: "Do not restart any node. `unkai status` gives the cause."
      - eval_time: 6m
        alertname: UnkaiNodeDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, peer: b2, task: repair}
            exp_annotations:
              summary: "Node b2 is degraded (repair)"
              description: "The node still serves. `unkai status` gives the cause."

  - interval: 1m
    input_series:
      - {series: 'unkai_overloaded{job="unkai",instance="n1"}', values: '0+0x5 1+0x10'}
    alert_rule_test:
      - {eval_time: 6m, alertname: UnkaiOverloaded, exp_alerts: []}
      - eval_time: 12m
        alertname: UnkaiOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai, instance: n1}
            exp_annotations:
              summary: "n1 is overloaded"
              description: "`unkai status` names the limiting resource and the busiest clients."
