# promtool test rules damage_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: 2 partitions have no intact replica
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="no_intact_replica"}', values: '0x4 2x30 0x40'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitNoIntactReplica}
      - eval_time: 6m
        alertname: ClusterKitNoIntactReplica
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: 2 partitions have no intact replica"
              description: "Reads of damaged keys fail. Start any node that is down, and delete no data. clusterkit status names the partitions."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - {eval_time: 70m, alertname: ClusterKitNoIntactReplica}
  - name: a repair begins and ends between two scrapes
    interval: 1m
    input_series:
      - {series: 'clusterkit_damage_found_total{job="kv", instance="a", node="n2"}', values: '0x4 1x70'}
    alert_rule_test:
      - {eval_time: 4m, alertname: ClusterKitDamageFound}
      - eval_time: 5m
        alertname: ClusterKitDamageFound
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, node: n2}
            exp_annotations:
              summary: "kv: n2 has found damaged data, or a state machine has stopped there"
              description: "Its log says which. After damage, the repair is automatic: check the disk, and replace it if damage returns. For a state machine, the log has the error: fix its cause."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - {eval_time: 70m, alertname: ClusterKitDamageFound}
  - name: 2 replicas are still damaged
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="damaged"}', values: '0x4 2x30 0x40'}
    alert_rule_test:
      - {eval_time: 19m, alertname: ClusterKitDamageNotRepaired}
      - eval_time: 20m
        alertname: ClusterKitDamageNotRepaired
        exp_alerts:
          - exp_labels: {severity: warning, job: kv}
            exp_annotations:
              summary: "kv: 2 replicas are still damaged"
              description: "clusterkit status names them. Check that their nodes run and have free disk space. Remove a node that will not return."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - {eval_time: 70m, alertname: ClusterKitDamageNotRepaired}
  - name: 2 copies are slower than the writes
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="falling_behind"}', values: '0x4 2x30 0x40'}
    alert_rule_test:
      - {eval_time: 9m, alertname: ClusterKitCopyFallingBehind}
      - eval_time: 10m
        alertname: ClusterKitCopyFallingBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: kv}
            exp_annotations:
              summary: "kv: 2 copies are slower than the writes"
              description: "They cannot finish. Reduce the writes, or provide a faster link or disk. clusterkit status shows the bytes left."
      - {eval_time: 70m, alertname: ClusterKitCopyFallingBehind}
