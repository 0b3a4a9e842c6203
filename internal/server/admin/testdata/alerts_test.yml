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
      - {series: 'unkai_store_unusable{job="unkai-vanished",instance="n1"}', values: '0x4 stale'}
      - {series: 'unkai_ready{job="unkai-scaled-down",instance="g1"}', values: '1x4 stale'}
      - {series: 'up{job="unkai-scaled-down",instance="g1",stopped="true"}', values: '_x5 0x20'}
      - {series: 'up{job="unkai-stale-list",instance="g1"}', values: '1x4 0x20'}
      - {series: 'up{job="unkai-stale-list",instance="g1",stopped="true"}', values: '_x5 0x20'}
      - {series: 'up{job="unkai-terminated",instance="g1"}', values: '1x4 0x20'}
      - {series: 'up{job="unkai-terminated",instance="g2",stopped="true"}', values: '0x25'}
      - {series: 'up{job="unkai-removed",instance="g1"}', values: '1x4 0x10 stale'}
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
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs. If you have terminated all gateways, run `unkai gateway remove --all`."
          - exp_labels: {severity: critical, job: unkai-not-ready}
            exp_annotations:
              summary: "unkai-not-ready: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs. If you have terminated all gateways, run `unkai gateway remove --all`."
          - exp_labels: {severity: critical, job: unkai-terminated}
            exp_annotations:
              summary: "unkai-terminated: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs. If you have terminated all gateways, run `unkai gateway remove --all`."
          - exp_labels: {severity: critical, job: unkai-vanished}
            exp_annotations:
              summary: "unkai-vanished: no process is serving clients"
              description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs. If you have terminated all gateways, run `unkai gateway remove --all`."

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
      - {series: 'up{job="unkai-stale-list",instance="g1"}', values: '1x4 0x10'}
      - {series: 'up{job="unkai-stale-list",instance="g1",stopped="true"}', values: '_x5 0x10'}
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

  - interval: 15s
    input_series:
      - {series: 'unkai_finding{job="unkai",instance="a",code="c",severity="critical",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="b",code="c",severity="critical",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="a",code="brief",severity="critical",process="node n"}', values: 1 stale}
      - {series: 'unkai_finding{job="unkai",instance="a",code="other",severity="info",process="node n"}', values: 1x80}
      - {series: 'unkai_info{job="unkai",instance="db1:11090",node="n"}', values: 1 stale}
    alert_rule_test:
      - {eval_time: 0m, alertname: UnkaiCritical, exp_alerts: []}
      - eval_time: 2m
        alertname: UnkaiCritical
        exp_alerts:
          - exp_labels: {job: unkai, code: c, process: node n, severity: critical}
            exp_annotations:
              summary: "unkai: node n at db1:11090 has the finding c"
              description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

  - interval: 15s
    input_series:
      - {series: 'unkai_finding{job="unkai",instance="a",code="c",severity="degraded",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="b",code="c",severity="degraded",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="a",code="brief",severity="degraded",process="node n"}', values: 1 stale}
      - {series: 'unkai_finding{job="unkai",instance="a",code="other",severity="info",process="node n"}', values: 1x80}
      - {series: 'unkai_info{job="unkai",instance="db1:11090",node="n"}', values: 1 stale}
    alert_rule_test:
      - {eval_time: 2m, alertname: UnkaiDegraded, exp_alerts: []}
      - eval_time: 4m
        alertname: UnkaiDegraded
        exp_alerts:
          - exp_labels: {job: unkai, code: c, process: node n, severity: warning}
            exp_annotations:
              summary: "unkai: node n at db1:11090 has the finding c"
              description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

  - interval: 15s
    input_series:
      - {series: 'unkai_finding{job="unkai",instance="a",code="c",severity="warning",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="b",code="c",severity="warning",process="node n"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="a",code="brief",severity="warning",process="node n"}', values: 1 stale}
      - {series: 'unkai_finding{job="unkai",instance="a",code="other",severity="info",process="node n"}', values: 1x80}
    alert_rule_test:
      - {eval_time: 14m, alertname: UnkaiWarning, exp_alerts: []}
      - eval_time: 16m
        alertname: UnkaiWarning
        exp_alerts:
          - exp_labels: {job: unkai, code: c, process: node n, severity: warning}
            exp_annotations:
              summary: "unkai: node n has the finding c"
              description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

  # A node that is cut off raises no alert about the others, unless no node has a majority.
  - interval: 15s
    input_series:
      - {series: 'unkai_finding{job="unkai",instance="a",code="no_quorum",severity="critical",process="cluster"}', values: 1x80}
      - {series: 'unkai_finding_of_minority{job="unkai",instance="a",code="no_quorum",process="cluster"}', values: 1x80}
      - {series: 'unkai_finding{job="unkai",instance="b",code="task_failing",severity="degraded",process="node b"}', values: 1x80}
      - {series: 'unkai_finding_cause{job="unkai",instance="b",code="task_failing",process="node b",cause="node_down"}', values: 1x80}
      - {series: 'unkai_in_minority{job="unkai",instance="a"}', values: 1x80}
      - {series: 'unkai_in_minority{job="unkai",instance="b"}', values: 0x40 stale}
    alert_rule_test:
      - {eval_time: 9m, alertname: UnkaiCritical, exp_alerts: []}
      - {eval_time: 9m, alertname: UnkaiDegraded, exp_alerts: []}
      - eval_time: 13m
        alertname: UnkaiCritical
        exp_alerts:
          - exp_labels: {job: unkai, code: no_quorum, process: cluster, severity: critical}
            exp_annotations:
              summary: "unkai: cluster has the finding no_quorum"
              description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."
