# Prometheus alerting rules. Add this file to rule_files.
# Scrape each cluster's nodes with one job whose name starts with "unkai", and its gateways with a
# separate job such as "unkai-gateway". See docs/MONITORING.md and docs/TROUBLESHOOTING.md.
groups:
  - name: unkai
    rules:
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
