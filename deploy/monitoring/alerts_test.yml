# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one of three nodes dies, and its partitions fail over
    interval: 15s
    input_series:
      - {series: 'clusterkit_node_partitions_served{job="kv", instance="a"}', values: '6x3 8x40'}
      - {series: 'clusterkit_node_partitions_served{job="kv", instance="b"}', values: '5x3 8x40'}
      - {series: 'clusterkit_node_partitions_served{job="kv", instance="c"}', values: '5x3 stale'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="healthy"}', values: '16x3 0x40'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="degraded"}', values: '0x3 16x40'}
      - {series: 'clusterkit_members{job="kv", instance="a", state="down"}', values: '0x3 1x40'}
    promql_expr_test:
      - expr: job:clusterkit_partitions_served:ratio
        eval_time: 5m
        exp_samples: [{labels: 'job:clusterkit_partitions_served:ratio{job="kv"}', value: 1}]
    alert_rule_test:
      - {eval_time: 9m, alertname: ClusterKitPartitionsNotServed}
      - {eval_time: 5m, alertname: ClusterKitNodeDown}
      - eval_time: 7m
        alertname: ClusterKitNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: kv}
            exp_annotations:
              summary: "kv: 1 nodes are down"
              description: "Restart or remove the nodes. clusterkit status lists them."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#a-lost-node
  - name: the quorum is lost, and the remaining node has no lease
    interval: 15s
    input_series:
      - {series: 'clusterkit_node_partitions_served{job="kv", instance="a"}', values: '6x3 0x36'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="healthy"}', values: '6x40'}
    alert_rule_test:
      - {eval_time: 45s, alertname: ClusterKitPartitionsNotServed}
      - eval_time: 2m
        alertname: ClusterKitPartitionsNotServed
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: 0% of partitions accept writes"
              description: "The other partitions are waiting for a quorum or for in-sync replicas. GET /ready and clusterkit status list the missing nodes. Start them."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md
  - name: a client connects to the cluster port without a certificate
    interval: 15s
    input_series:
      - {series: 'clusterkit_connections_refused_total{job="kv", instance="a", port="RaftAddr", reason="refused"}', values: '0+30x80'}
      - {series: 'clusterkit_connections_refused_total{job="kv", instance="a", port="HTTPAddr", reason="full"}', values: '0+1x80'}
    alert_rule_test:
      - {eval_time: 9m, alertname: ClusterKitConnectionsRefused}
      - eval_time: 15m
        alertname: ClusterKitConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, port: RaftAddr, reason: refused}
            exp_annotations:
              summary: "a: 2 connections per second are refused at RaftAddr (refused)"
              description: "Handshakes fail (refused), or unauthenticated connections exceed the connection limit (full) or the open-file limit (files). The node's log names the address. Look for a wrong certificate, a port scanner, or a client with too many connections."
  - name: no node can be scraped
    interval: 15s
    alert_rule_test:
      - eval_time: 3m
        alertname: ClusterKitNotScraped
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Prometheus cannot scrape any ClusterKit node"
              description: "All nodes are down, or Prometheus cannot reach their HTTPAddr. Check the processes, and then the network."
  - name: a value crashes its Reconcile function
    interval: 15s
    input_series:
      - {series: 'clusterkit_replica_parked_keys{job="kv", instance="a", table="jobs"}', values: '0x3 1x40'}
    alert_rule_test:
      - {eval_time: 1m, alertname: ClusterKitKeysParked}
      - eval_time: 3m
        alertname: ClusterKitKeysParked
        exp_alerts:
          - exp_labels: {severity: critical, job: kv, instance: a, table: jobs}
            exp_annotations:
              summary: "a: 1 keys of table jobs are parked"
              description: "Their Reconcile function crashes the process. The node's log names the keys. Write or delete a key to unpark it. Fix the function or the value first."
  - name: a disk is full, and partitions have too few in-sync replicas
    interval: 15s
    input_series:
      - {series: 'clusterkit_node_suspended{job="kv", instance="a", node="n2", reason="disk full"}', values: '1x20'}
      - {series: 'clusterkit_partitions_below_min_in_sync{job="kv", instance="a"}', values: '4x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: ClusterKitNodeSuspended
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, node: n2, reason: disk full}
            exp_annotations:
              summary: "kv: n2 is suspended (disk full)"
              description: "Primary roles prefer other nodes. clusterkit status says what to do."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/failover.md#a-node-that-runs-but-cannot-serve
      - eval_time: 2m
        alertname: ClusterKitTooFewInSync
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: 4 partitions reject writes to tables"
              description: "They have too few in-sync replicas. Bring the nodes back, or lower min-in-sync-replicas with clusterkit settings."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#partitions-refuse-writes
