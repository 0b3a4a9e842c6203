# Prometheus alerting rules. Add this file to rule_files.
# Scrape each cluster's nodes with one job whose name starts with "unkai", and its gateways with a
# separate job such as "unkai-gateway". See docs/MONITORING.md and docs/TROUBLESHOOTING.md.
groups:
  - name: unkai
    rules:
      # The other rules need metrics that only a serving process exports. Service discovery can also
      # remove the targets, so this rule remembers a job for a day.
      - alert: UnkaiDown
        expr: (max by (job) (max_over_time(unkai_ready[1d])) or max by (job) (up{job=~"unkai.*"}) == 0) unless max by (job) (unkai_ready) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no process is serving clients"
          description: "Every process of this job is down, not ready or no longer scraped. Check GET /readyz and the logs."

      - alert: UnkaiKeysUnavailable
        expr: min by (job) (unkai_survives_writes_nodes) < 0 or min by (job) (unkai_survives_reads_nodes) < 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: some keys are unavailable"
          description: "Some buckets have no read or write quorum. `unkai status` lists the nodes to recover."

      # A cluster of one or two nodes never tolerates a failure. The manager count excludes it.
      - alert: UnkaiNoNodeMayFail
        expr: min by (job) (unkai_survives_writes_nodes) == 0 and max by (job) (unkai_managers) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster tolerates 0 node failures"
          description: "If another node fails, some keys cannot be written. Do not restart any node. `unkai status` shows which node is down."

      - alert: UnkaiNotServing
        expr: unkai_ready == 0 or up{job=~"unkai.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not serving clients"
          description: "The process is down or not ready. Check GET /readyz and the log."

      - alert: UnkaiClusterSplit
        expr: unkai_join_foreign_addresses > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a --join address that belongs to another cluster"
          description: "The clusters do not share keys. `unkai status` on that instance says how to merge them."

      # Nodes of earlier releases have no clock metrics, so their peers report them.
      - alert: UnkaiClockSkew
        expr: unkai_clock_offset_seconds > 1 or unkai_clock_offset_seconds < -1 or unkai_clock_skewed_peers > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a wrong system clock"
          description: "`unkai status` on that instance names the clock. Synchronize it before a majority of the clocks is wrong."

      - alert: UnkaiClockUnverified
        expr: unkai_clock_verified == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} finds no majority of clocks that agree"
          description: "Keys may expire late. Start the nodes that are down, synchronize all clocks, and finish any rolling upgrade."

      - alert: UnkaiFull
        expr: unkai_store_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is full and rejects writes that need more space"
          description: "Reads and deletes still work. Add nodes, delete keys, or give the node more disk space or memory."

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

      - alert: UnkaiStoreUnusable
        expr: unkai_store_unusable == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} is damaged, missing or outdated"
          description: "Keep its files. `unkai status` gives the reason and the next step. See docs/RECOVERY.md."

      - alert: UnkaiDataLoss
        expr: max by (job) (unkai_buckets_suspect + unkai_buckets_lost) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} buckets may lack data after a recovery"
          description: "Follow the steps in `unkai status`, then run `unkai recover --acknowledge`."

      - alert: UnkaiHintsLost
        expr: max by (job) (unkai_nodes_lost_hints) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: writes to always-writable keys may be lost"
          description: "Check the disk of the node that `unkai status` names, then run `unkai recover --acknowledge`."

      - alert: UnkaiIncarnationsLow
        expr: max by (job) (unkai_incarnations_used) > 32767
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has used {{ $value }} of its 65535 node incarnations"
          description: "At the limit, no node can join. `unkai status` says what to do."

      - alert: UnkaiPanicked
        expr: increase(unkai_connections_panicked_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closed client connections after a panic"
          description: "This is a bug. Please report it with the stack trace from the log."

      - alert: UnkaiCertificateExpires
        expr: (unkai_tls_expires_seconds > 0) - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Clients and nodes reject an expired certificate. Replace the file; it is reloaded automatically."

      - alert: UnkaiOperationsFail
        expr: rate(unkai_operations_failed_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been failing client operations for 10 minutes"
          description: "Run `unkai slow` and check the log for the cause."

      - alert: UnkaiConnectionsRejected
        expr: rate(unkai_connections_rejected_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been rejecting client connections for 10 minutes"
          description: "The connection limit is reached. Raise --max-connections, or find the clients that hold connections open."

      - alert: UnkaiHighErrorRate
        expr: sum by (job) (rate(unkai_operations_failed_total[5m])) / (sum by (job) (rate(unkai_request_duration_seconds_count[5m])) > 0) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of client operations fail"
          description: "Run `unkai status` and `unkai slow` for the cause."

      # Set the threshold to your latency objective.
      - alert: UnkaiHighLatency
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(unkai_request_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of {{ $labels.instance }} is above 250 ms"
          description: "`unkai slow` shows where operations spend their time."

      - alert: UnkaiNodeSlow
        expr: max by (job, peer, cause) (unkai_node_slow) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} is slow ({{ $labels.cause }})"
          description: "Requests avoid it. `unkai status` shows whether the cluster still tolerates a failure."

      - alert: UnkaiNodeImpaired
        expr: max by (job, peer, task) (unkai_node_impaired{effect!="degraded"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.peer }} does not count towards fault tolerance ({{ $labels.task }})"
          description: "Do not restart any node. `unkai status` gives the cause."

      - alert: UnkaiNodeDegraded
        expr: max by (job, peer, task) (unkai_node_impaired{effect="degraded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} is degraded ({{ $labels.task }})"
          description: "The node still serves. `unkai status` gives the cause."

      - alert: UnkaiOverloaded
        expr: avg_over_time(unkai_overloaded[5m]) > 0.2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded"
          description: "`unkai status` names the limiting resource and the busiest clients."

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
