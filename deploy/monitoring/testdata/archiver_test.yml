# Tests of the rule in docs/backups.md, which the Go test saves as archiver.yml.
rule_files: [archiver.yml]
evaluation_interval: 1m
tests:
  - name: a short outage pages no one
    interval: 1m
    input_series:
      - {series: 'clusterkit_archive_lag_seconds{job="archiver"}', values: 1x9 61 121 181 241 1x9}
      - {series: 'clusterkit_archive_full_backup_age_seconds{job="archiver"}', values: 86400+60x30}
    alert_rule_test:
      - {eval_time: 13m, alertname: ClusterKitArchiveIsBehind}
      - {eval_time: 20m, alertname: ClusterKitArchiveIsBehind}

  - name: the archiver falls behind
    interval: 1m
    input_series:
      - {series: 'clusterkit_archive_lag_seconds{job="archiver"}', values: 59x9 61x10}
      - {series: 'clusterkit_archive_full_backup_age_seconds{job="archiver"}', values: 0+60x30}
    alert_rule_test: &pages
      - {eval_time: 14m, alertname: ClusterKitArchiveIsBehind}
      - {eval_time: 15m, alertname: ClusterKitArchiveIsBehind, exp_alerts: [{exp_labels: {severity: critical}}]}

  - name: the archiver stops, or its target vanishes
    interval: 1m
    input_series:
      - {series: 'clusterkit_archive_lag_seconds{job="archiver"}', values: 1x9 stale}
      - {series: 'clusterkit_archive_full_backup_age_seconds{job="archiver"}', values: 0+60x9 stale}
    alert_rule_test: *pages

  - name: the daily backup keeps failing
    interval: 1m
    input_series:
      - {series: 'clusterkit_archive_lag_seconds{job="archiver"}', values: 1x30}
      - {series: 'clusterkit_archive_full_backup_age_seconds{job="archiver"}', values: 129000+60x30}
    alert_rule_test: *pages
