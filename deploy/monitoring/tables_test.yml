# promtool test rules tables_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: one table has errors, and another only invalid requests
    interval: 1m
    input_series:
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="users", operation="set"}', values: '0+600x30'}
      - {series: 'clusterkit_table_requests_total{job="kv", instance="b", table="users", operation="set"}', values: '0+600x30'}
      - {series: 'clusterkit_table_errors_total{job="kv", instance="a", table="users", operation="set", reason="full"}', values: '0x10 120+120x19'}
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="carts", operation="set"}', values: '0+600x30'}
      - {series: 'clusterkit_table_errors_total{job="kv", instance="a", table="carts", operation="set", reason="invalid"}', values: '0+600x30'}
    alert_rule_test:
      - {eval_time: 10m, alertname: ClusterKitTableErrors}
      - eval_time: 25m
        alertname: ClusterKitTableErrors
        exp_alerts:
          - exp_labels: {severity: critical, job: kv, table: users}
            exp_annotations:
              summary: "kv: 10% of the requests to table users fail"
              description: "The label reason of clusterkit_table_errors_total gives the cause. GET /tables names slow and full nodes."
  - name: calls fail once in one table, and continuously in another
    interval: 1m
    input_series:
      - {series: 'clusterkit_table_failed_calls_total{job="kv", instance="a", table="users", outcome="unknown"}', values: '0+5x30'}
      - {series: 'clusterkit_table_failed_calls_total{job="kv", instance="a", table="carts", outcome="unknown"}', values: '0x7 50x22'}
    alert_rule_test:
      - {eval_time: 4m, alertname: ClusterKitTableCallsFail}
      - eval_time: 10m
        alertname: ClusterKitTableCallsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: kv, table: users, outcome: unknown}
            exp_annotations:
              summary: "kv: calls of table users give up after their retries (unknown)"
              description: "The application receives errors. Their text names the partition and the cause."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md
  - name: writes are slow in one table, and only scans in another
    interval: 1m
    input_series:
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="users", operation="set", le="1"}', values: '0x30'}
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="users", operation="set", le="2"}', values: '0+60x30'}
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="users", operation="set", le="+Inf"}', values: '0+60x30'}
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="carts", operation="scan", le="1"}', values: '0x30'}
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="carts", operation="scan", le="2"}', values: '0+60x30'}
      - {series: 'clusterkit_table_request_duration_seconds_bucket{job="kv", instance="a", table="carts", operation="scan", le="+Inf"}', values: '0+60x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitTableSlow}
      - eval_time: 20m
        alertname: ClusterKitTableSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, table: users}
            exp_annotations:
              summary: "kv: the p99 latency of table users is 1.99s"
              description: "Check the fsync latency, the replication lag and the hottest partitions."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/monitoring.md#metrics
  - name: one node waits for a replica continuously, and another once
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_lag_seconds{job="kv", instance="a"}', values: '0.5+0x30'}
      - {series: 'clusterkit_replica_lag_seconds{job="kv", instance="b"}', values: '0x17 1 0x12'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitReplicaLag}
      - eval_time: 20m
        alertname: ClusterKitReplicaLag
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: commits wait 500ms for a replica"
              description: "A slow replica cannot leave the in-sync set, or all replicas are slow. GET /tables names slow nodes. Check their disks and links."
  - name: writes queue up
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_queue_bytes{job="kv", instance="a"}', values: '33554432x30'}
      - {series: 'clusterkit_replica_queue_bytes{job="kv", instance="b"}', values: '4096x30'}
    alert_rule_test:
      - {eval_time: 3m, alertname: ClusterKitReplicaQueue}
      - eval_time: 10m
        alertname: ClusterKitReplicaQueue
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: 32MiB of writes wait for admission"
              description: "Writes arrive faster than the replicas store them. The node refuses writes at 64 MiB. Reduce the writes, or add nodes."
  - name: one disk is slow
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="a", le="0.1"}', values: '0x30'}
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="a", le="0.2"}', values: '0+60x30'}
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="a", le="+Inf"}', values: '0+60x30'}
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="b", le="0.1"}', values: '0+60x30'}
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="b", le="0.2"}', values: '0+60x30'}
      - {series: 'clusterkit_replica_fsync_duration_seconds_bucket{job="kv", instance="b", le="+Inf"}', values: '0+60x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitStorageSlow}
      - eval_time: 20m
        alertname: ClusterKitStorageSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: the p99 fsync latency is 199ms"
              description: "Every write waits for this disk. Check for other users of the disk, and for a limit on its IOPS."
  - name: writes stall continuously on one node, and once on another
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_write_stalls_total{job="kv", instance="a"}', values: '0+3x30'}
      - {series: 'clusterkit_replica_write_stalls_total{job="kv", instance="b"}', values: '0x17 9x12'}
    alert_rule_test:
      - {eval_time: 10m, alertname: ClusterKitStorageStalls}
      - eval_time: 20m
        alertname: ClusterKitStorageStalls
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: writes wait for flushes and compactions"
              description: "The disk or the CPU does not keep up with the writes. Add nodes, or use faster disks."
  - name: one disk fills up quickly, and another slowly
    interval: 1m
    input_series:
      - {series: 'clusterkit_replica_disk_free_bytes{job="kv", instance="a"}', values: '200000-1000x90'}
      - {series: 'clusterkit_replica_disk_free_bytes{job="kv", instance="b"}', values: '200000-10x90'}
    alert_rule_test:
      - {eval_time: 20m, alertname: ClusterKitStorageFillsUp}
      - eval_time: 60m
        alertname: ClusterKitStorageFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: a}
            exp_annotations:
              summary: "a: the storage will be full within 4 hours"
              description: "Delete data, add space or add nodes. A full node refuses writes that add data."
