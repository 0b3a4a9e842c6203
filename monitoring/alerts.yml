# Prometheus alerting rules. Add this file to rule_files.
# Scrape each cluster's nodes with one job whose name starts with "unkai", and its gateways with a
# separate job such as "unkai-gateway". See docs/TROUBLESHOOTING.md and docs/reference/FINDINGS.md.
groups:
  - name: unkai
    rules:
      # The other rules need metrics that only a serving process exports. Service discovery can also
      # remove the targets, so this rule remembers a job of nodes for a day. Only nodes export
      # unkai_store_unusable. Gateways that have shut down gracefully do not count. Service discovery
      # needs a minute to mark them, so a job that is known only by its targets gets that much longer.
      # A node that is down keeps its last targets, so a stopped gateway may also appear without the mark.
      - alert: UnkaiDown
        expr: (max by (job) (max_over_time(unkai_store_unusable[1d])) or max by (job) (unkai_ready) or (max by (job) (max_over_time(up{job=~"unkai.*",stopped!="true"}[1m])) == 0 and max by (job) (up unless on (job, instance) up{stopped="true"}) == 0)) unless max by (job) (unkai_ready) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no process is serving clients"
          description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs. If you have terminated all gateways, run `unkai gateway remove --all`."

      # These three rules present the findings of `unkai status`. Route or silence one by its code label.
      # max_over_time keeps a finding that comes and goes from resetting the timer.
      # A node that is cut off blames the others, so its view counts only if no node has a majority.
      # UnkaiDegraded omits the consequences of other findings.
      # The process label has a node's ID, so the summary looks up its address, also if the node is down.
      - alert: UnkaiCritical
        expr: max by (job, code, process) (max_over_time(unkai_finding{severity="critical"}[30s]) unless on (job, instance, code, process) (max_over_time(unkai_finding_of_minority[30s]) and on (job) unkai_in_minority == 0))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.process }}{{ with printf \"last_over_time(unkai_info{node=%q}[1d])\" (reReplaceAll \"^node \" \"\" $labels.process) | query }} at {{ . | first | label \"instance\" }}{{- end }} has the finding {{ $labels.code }}"
          description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

      - alert: UnkaiDegraded
        expr: max by (job, code, process) (max_over_time(unkai_finding{severity="degraded"}[1m]) unless on (job, instance, code, process) max_over_time(unkai_finding_cause[1m]) unless on (job, instance, code, process) (max_over_time(unkai_finding_of_minority[1m]) and on (job) unkai_in_minority == 0))
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.process }}{{ with printf \"last_over_time(unkai_info{node=%q}[1d])\" (reReplaceAll \"^node \" \"\" $labels.process) | query }} at {{ . | first | label \"instance\" }}{{- end }} has the finding {{ $labels.code }}"
          description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

      - alert: UnkaiWarning
        expr: max by (job, code, process) (max_over_time(unkai_finding{severity="warning"}[1m]) unless on (job, instance, code, process) (max_over_time(unkai_finding_of_minority[1m]) and on (job) unkai_in_minority == 0))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.process }}{{ with printf \"last_over_time(unkai_info{node=%q}[1d])\" (reReplaceAll \"^node \" \"\" $labels.process) | query }} at {{ . | first | label \"instance\" }}{{- end }} has the finding {{ $labels.code }}"
          description: "`unkai status` shows the fact and the remedy. docs/reference/FINDINGS.md explains each code."

      # The remaining rules need a history, or what only Prometheus sees.
      # A cluster of one or two nodes never tolerates a failure. The manager count excludes it.
      - alert: UnkaiNoNodeMayFail
        expr: min by (job) (unkai_survives_writes_nodes) == 0 and max by (job) (unkai_managers) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster tolerates 0 node failures"
          description: "If another node fails, some keys cannot be written. Do not restart any node. `unkai status` shows which node is down."

      - alert: UnkaiNotServing
        expr: unkai_ready == 0 or (up{job=~"unkai.*"} == 0 unless on (job, instance) up{stopped="true"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not serving clients"
          description: "The process is down or not ready. Check GET /readyz and the log."

      - alert: UnkaiNearlyFull
        expr: unkai_store_used_bytes / (unkai_store_limit_bytes > 0) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: "At 100%, the node rejects writes that need more space. Add nodes, delete keys, or give it more disk space or memory."

      - alert: UnkaiDamaged
        expr: increase(unkai_store_damaged_records_total[1h]) > 0 or unkai_damaged_keys > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has detected corrupt records"
          description: "The node restores them from other replicas, if there are any. Check its disk and memory for hardware faults."

      - alert: UnkaiPanicked
        expr: increase(unkai_connections_panicked_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closed client connections after a panic"
          description: "This is a bug. Please report it with the stack trace from the log."

      # Set the threshold to your latency objective.
      - alert: UnkaiHighLatency
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(unkai_request_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of {{ $labels.instance }} is above 250 ms"
          description: "`unkai slow` shows where operations spend their time."

      - alert: UnkaiSlowFsync
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(unkai_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of {{ $labels.instance }} is above 100 ms"
          description: "Writes wait for the disk. Check whether it is overloaded or failing."

      - alert: UnkaiJobStuck
        expr: max by (job) (unkai_job_running) == 1 unless max by (job) (unkai_job_paused) == 1 unless max by (job) (changes(unkai_job_moved_replicas[15m])) > 0 unless sum by (job) (increase(unkai_moved_bytes_total[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the running job makes no progress"
          description: "`unkai jobs` shows what the job is waiting for."

      - alert: UnkaiReplicasUnrepaired
        expr: sum by (job) (unkai_unreconciled) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: replicas have differed for 30 minutes"
          description: "Check `unkai status` for nodes that are down or full, then run `unkai repair`."

      - alert: UnkaiExpiryBehind
        expr: unkai_expiry_backlog_seconds > 300 or unkai_purge_backlog_seconds > 300
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} removes expired keys or tombstones too slowly"
          description: "Check `unkai status` for nodes that are down, and the node's CPU and disk load."

      # Remove this rule if you take no backups. unkai_managers excludes the jobs of gateways.
      - alert: UnkaiBackupMissing
        expr: max by (job) (max_over_time(unkai_managers[1h])) unless max by (job) (max_over_time(unkai_backup_last_success_timestamp_seconds[14d]))
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no completed backup is known"
          description: "Check the schedule and the output of `unkai backup`."

      # Nodes keep this time in memory. max_over_time remembers it if all nodes restart at once.
      - alert: UnkaiBackupTooOld
        expr: time() - max by (job) (max_over_time(unkai_backup_last_success_timestamp_seconds[14d])) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the last backup completed {{ $value | humanizeDuration }} ago"
          description: "Check the schedule and the output of `unkai backup`."
