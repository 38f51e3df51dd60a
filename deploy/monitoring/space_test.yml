rule_files: [alerts.yml]
tests:
  - name: a node stays above its high watermark
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="low_space"}', values: '0x4 2x30 0x40'}
    alert_rule_test:
      - {eval_time: 19m, alertname: ClusterKitShortOfSpace}
      - eval_time: 20m
        alertname: ClusterKitShortOfSpace
        exp_alerts:
          - exp_labels: {severity: warning, job: kv}
            exp_annotations:
              summary: "kv: replicas are short of disk space"
              description: "clusterkit status names the nodes or partitions. Add disk space or a node, or delete data."
      - {eval_time: 70m, alertname: ClusterKitShortOfSpace}
