# promtool test rules scrub_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: the scrub of one node stops
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_scrub_age_seconds{job="kv", instance="a"}', values: '0+60x600'}
      - {series: 'clusterkit_replica_scrub_age_seconds{job="kv", instance="b"}', values: '4000x600'}
      - {series: 'clusterkit_replica_scrub_interval_seconds{job="kv", instance="a"}', values: '3600x600'}
      - {series: 'clusterkit_replica_scrub_interval_seconds{job="kv", instance="b"}', values: '3600x600'}
    alert_rule_test:
      - {eval_time: 7h, alertname: ClusterKitScrubOverdue}
      - eval_time: 9h
        alertname: ClusterKitScrubOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: some data has not been scrubbed for 9h 0m 0s"
              description: "Run clusterkit verify, which names what it cannot check. If it succeeds, raise ScrubBytesPerSecond."
  - name: replicas differ without a majority
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="mismatch"}', values: '0 0 2 2 2'}
    alert_rule_test:
      - {eval_time: 1m, alertname: ClusterKitReplicaMismatch}
      - eval_time: 4m
        alertname: ClusterKitReplicaMismatch
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: the replicas of 2 partitions differ without a majority"
              description: "Reads may return wrong data. Replace the node with the wrong data, or restore a backup. Then run clusterkit verify."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#replicas-differ
