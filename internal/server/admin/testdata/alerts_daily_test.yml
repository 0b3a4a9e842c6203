# Tests of alerts that take a day to fire. The long evaluation interval keeps them quick.
rule_files: [../../../../monitoring/alerts.yml]
evaluation_interval: 1h
tests:
  - interval: 30m
    input_series:
      - {series: 'unkai_managers{job="unkai",instance="n1"}', values: '3x54'}
      - {series: 'unkai_managers{job="unkai-backed-up",instance="n1"}', values: '3x54'}
      - {series: 'unkai_backup_last_success_timestamp_seconds{job="unkai-backed-up",instance="n1"}', values: '_x10 18000 stale'}
    alert_rule_test:
      - {eval_time: 25h, alertname: UnkaiBackupMissing, exp_alerts: []}
      - eval_time: 26h1m
        alertname: UnkaiBackupMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: unkai}
            exp_annotations:
              summary: "unkai: no completed backup is known"
              description: "Check the schedule and the output of `unkai backup`."
