# Prometheus rules. Each description says what to do, and runbook_url leads to the steps of a longer procedure.
# The rules use the standard target labels, and assume one job per cluster.
groups:
  - name: clusterkit
    rules:
      # Write availability: the fraction of partitions whose primary holds a lease, and that have enough in-sync
      # replicas. 1 means all partitions, and 0 means that the quorum is lost.
      - record: job:clusterkit_partitions_served:ratio
        expr: |
          sum by (job) (clusterkit_node_partitions_served)
            / max by (job) (sum by (job, instance) (clusterkit_partitions))

      - alert: ClusterKitPartitionsNotServed
        expr: job:clusterkit_partitions_served:ratio < 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of partitions accept writes"
          description: "The other partitions are waiting for a quorum or for in-sync replicas. GET /ready and clusterkit status list the missing nodes. Start them."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md
      - alert: ClusterKitNotScraped
        expr: absent(clusterkit_build_info)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any ClusterKit node"
          description: "All nodes are down, or Prometheus cannot reach their HTTPAddr. Check the processes, and then the network."
      - alert: ClusterKitDataLost
        expr: max by (job) (increase(clusterkit_data_losses_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a partition resumed from a replica that may be missing acknowledged writes"
          description: "The timeline and the node logs name the partition and the reason. Restore the missing data from its source or a backup."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#writes-may-be-lost

      - alert: ClusterKitNodeDown
        expr: max by (job) (clusterkit_members{state="down"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} nodes are down"
          description: "Restart or remove the nodes. clusterkit status lists them."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#a-lost-node
      - alert: ClusterKitNodeSuspended
        expr: max by (job, node, reason) (clusterkit_node_suspended) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.node }} is suspended ({{ $labels.reason }})"
          description: "Primary roles prefer other nodes. clusterkit status says what to do."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/failover.md#a-node-that-runs-but-cannot-serve
      - alert: ClusterKitJobFailing
        expr: max by (job, name) (clusterkit_problems{kind="job_failing"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} keeps failing"
          description: "clusterkit status names the nodes and the partitions. The log of each node has the errors."
      - alert: ClusterKitHookFailing
        expr: max by (job, name) (clusterkit_problems{kind=~"hook_failing|hook_slow"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the hook for the role {{ $labels.name }} keeps failing, or does not return"
          description: "clusterkit status names the nodes and the partitions. Check the store of each node."
      - alert: ClusterKitMachineStopped
        expr: max by (job, name) (clusterkit_problems{kind="machine_stopped"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the state machine {{ $labels.name }} has stopped on {{ $value }} nodes"
          description: "clusterkit status names the nodes, the partitions and the command. Roll back or fix the build. If no build can apply the command, use clusterkit machine skip. After a hang, also restart the nodes."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-a-machine-stops
      - alert: ClusterKitMachineUnavailable
        expr: max by (job, name) (clusterkit_problems{kind=~"machine_stopped|machine_blocked", severity="critical"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: calls of the state machine {{ $labels.name }} fail"
          description: "It has stopped on all replicas of a partition, or waits for a slow read or a full log. clusterkit status has the cause."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-a-machine-stops
      - alert: ClusterKitMachineSaveFailing
        expr: max by (job, name) (clusterkit_problems{kind="machine_save_failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the state machine {{ $labels.name }} cannot save snapshots"
          description: "clusterkit status names the nodes and the error. Check their free space, and roll back or fix the build."
      - alert: ClusterKitMachineCopyFailing
        expr: max by (job, name) (clusterkit_problems{kind="machine_copy_failing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} nodes cannot copy the state machine {{ $labels.name }}"
          description: "clusterkit status names the nodes and the error. Check the free space of the receiver and of the sources."
      - alert: ClusterKitMachineDiffers
        expr: max by (job, name) (clusterkit_problems{kind="machine_differs"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the replicas of the state machine {{ $labels.name }} differ"
          description: "Stop the rollout, and fix the build. Then run clusterkit machine repair with the node whose state is right."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-replicas-differ
      - alert: ClusterKitForwardsFailing
        expr: max by (job) (clusterkit_problems{kind=~"disconnected|forwards_failing|replication_failing"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: calls between running nodes fail"
          description: "clusterkit status names the nodes. Check the network between them, and their logs."
      - alert: ClusterKitWorkloadNotServed
        expr: max by (job, name) (clusterkit_problems{kind=~"undeclared|machine_undeclared"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no node serves {{ $labels.name }} in some partitions"
          description: "Their primaries do not declare it. Finish the rollout, or declare it on every node. Set ForwardOnly on nodes that should run no work."
      - alert: ClusterKitTooFewInSync
        expr: max by (job) (clusterkit_partitions_below_min_in_sync) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partitions reject writes to tables"
          description: "They have too few in-sync replicas. Bring the nodes back, or lower min-in-sync-replicas with clusterkit settings."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#partitions-refuse-writes
      - alert: ClusterKitNoIntactReplica
        expr: max by (job) (clusterkit_problems{kind="no_intact_replica"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partitions have no intact replica"
          description: "Reads of damaged keys fail. Start any node that is down, and delete no data. clusterkit status names the partitions."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - alert: ClusterKitReplicaMismatch
        expr: max by (job) (clusterkit_problems{kind="mismatch"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the replicas of {{ $value }} partitions differ without a majority"
          description: "Reads may return wrong data. Replace the node with the wrong data, or restore a backup. Then run clusterkit verify."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#replicas-differ
      - alert: ClusterKitDamageFound
        expr: max by (job, node) (increase(clusterkit_damage_found_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.node }} has found damaged data, or a state machine has stopped there"
          description: "Its log says which. After damage, the repair is automatic: check the disk, and replace it if damage returns. For a state machine, the log has the error: fix its cause."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - alert: ClusterKitDamageNotRepaired
        expr: max by (job) (clusterkit_problems{kind=~"damaged|rebuilding"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} replicas are still damaged"
          description: "clusterkit status names them. Check that their nodes run and have free disk space. Remove a node that will not return."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md#damaged-data
      - alert: ClusterKitCopyFallingBehind
        expr: max by (job) (clusterkit_problems{kind="falling_behind"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} copies are slower than the writes"
          description: "They cannot finish. Reduce the writes, or provide a faster link or disk. clusterkit status shows the bytes left."
      - alert: ClusterKitShortOfSpace
        expr: max by (job) (clusterkit_problems{kind=~"low_space|no_room"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: replicas are short of disk space"
          description: "clusterkit status names the nodes or partitions. Add disk space or a node, or delete data."
      - alert: ClusterKitCopiesMissing
        expr: max by (job) (clusterkit_partitions{state="degraded"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partitions are under-replicated"
          description: "Healing is slow or blocked. GET /rebalance shows the copies in flight and what blocks them. Check that there are at least as many nodes as the replication factor."
      - alert: ClusterKitHealingPaused
        expr: max by (job, reason) (clusterkit_rebalance_paused) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: healing and balancing are paused ({{ $labels.reason }})"
          description: "A pause after a mass failure expires after ten minutes. POST /rebalance/resume ends any pause immediately. Start the failed nodes first."
      - alert: ClusterKitCopyFails
        expr: max by (job) (clusterkit_replicas_in_error) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partition copies have failed repeatedly"
          description: "The copies are retried with backoff. The error is in the log of the receiving node. Look for a full disk or a failing hook."
      - alert: ClusterKitKeysParked
        expr: clusterkit_replica_parked_keys > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} keys of table {{ $labels.table }} are parked"
          description: "Their Reconcile function crashes the process. The node's log names the keys. Write or delete a key to unpark it. Fix the function or the value first."
      - alert: ClusterKitCopyHangs
        expr: clusterkit_hook_oldest_seconds > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a hook has been working on one partition for {{ $value | humanizeDuration }}"
          description: "The copy is large or stuck. It is canceled after copy-timeout (see clusterkit settings). Check the store of this node, or raise the timeout for a large partition."
      - alert: ClusterKitPlacementConflict
        expr: max by (job) (clusterkit_placement_conflicts) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: replicas cannot be placed as zones and weights require"
          description: "GET /rebalance names the rule. The usual cause is a zone with too few nodes. Add nodes there."
      - alert: ClusterKitConnectionsRefused
        expr: sum by (instance, port, reason) (rate(clusterkit_connections_refused_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} connections per second are refused at {{ $labels.port }} ({{ $labels.reason }})"
          description: "Handshakes fail (refused), or unauthenticated connections exceed the connection limit (full) or the open-file limit (files). The node's log names the address. Look for a wrong certificate, a port scanner, or a client with too many connections."
      # Fires when a fifth of the longest validity seen in the last 30 days remains. The threshold is
      # relative, so that frequently renewed, short-lived certificates do not trigger it.
      - alert: ClusterKitCertificateEnds
        expr: clusterkit_certificate_remaining_seconds < 0.2 * max_over_time(clusterkit_certificate_remaining_seconds[30d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the certificate file. The node reloads it automatically."

  - name: clusterkit-tables
    rules:
      # The fraction of requests that the cluster could not serve. Invalid and denied requests are the client's fault.
      - record: job_table:clusterkit_table_errors:ratio_rate5m
        expr: |
          sum by (job, table) (rate(clusterkit_table_errors_total{reason!~"invalid|denied"}[5m]))
            / sum by (job, table) (rate(clusterkit_table_requests_total[5m]))
      # A page of a scan is large, and get_for_update waits for the functions of other callers.
      - record: job_table:clusterkit_table_request_duration_seconds:p99_rate5m
        expr: |
          histogram_quantile(0.99, sum by (job, table, le) (
            rate(clusterkit_table_request_duration_seconds_bucket{operation!~"scan|get_for_update"}[5m])))

      - alert: ClusterKitTableErrors
        expr: job_table:clusterkit_table_errors:ratio_rate5m > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the requests to table {{ $labels.table }} fail"
          description: "The label reason of clusterkit_table_errors_total gives the cause. GET /tables names slow and full nodes."
      - alert: ClusterKitTableCallsFail
        expr: sum by (job, table, outcome) (rate(clusterkit_table_failed_calls_total[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: calls of table {{ $labels.table }} give up after their retries ({{ $labels.outcome }})"
          description: "The application receives errors. Their text names the partition and the cause."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/recovery.md
      - alert: ClusterKitTableSlow
        expr: job_table:clusterkit_table_request_duration_seconds:p99_rate5m > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the p99 latency of table {{ $labels.table }} is {{ $value | humanizeDuration }}"
          description: "Check the fsync latency, the replication lag and the hottest partitions."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/monitoring.md#metrics
      - alert: ClusterKitReplicaLag
        expr: avg_over_time(clusterkit_replica_lag_seconds[5m]) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: commits wait {{ $value | humanizeDuration }} for a replica"
          description: "A slow replica cannot leave the in-sync set, or all replicas are slow. GET /tables names slow nodes. Check their disks and links."
      - alert: ClusterKitReplicaQueue
        expr: avg_over_time(clusterkit_replica_queue_bytes[5m]) > 16 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize1024 }}B of writes wait for admission"
          description: "Writes arrive faster than the replicas store them. The node refuses writes at 64 MiB. Reduce the writes, or add nodes."
      - alert: ClusterKitScrubOverdue
        expr: clusterkit_replica_scrub_age_seconds > 2 * clusterkit_replica_scrub_interval_seconds
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: some data has not been scrubbed for {{ $value | humanizeDuration }}"
          description: "Run clusterkit verify, which names what it cannot check. If it succeeds, raise ScrubBytesPerSecond."
      - alert: ClusterKitStorageSlow
        expr: histogram_quantile(0.99, rate(clusterkit_replica_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 fsync latency is {{ $value | humanizeDuration }}"
          description: "Every write waits for this disk. Check for other users of the disk, and for a limit on its IOPS."
      - alert: ClusterKitStorageStalls
        expr: rate(clusterkit_replica_write_stalls_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: writes wait for flushes and compactions"
          description: "The disk or the CPU does not keep up with the writes. Add nodes, or use faster disks."
      - alert: ClusterKitStorageFillsUp
        expr: predict_linear(clusterkit_replica_disk_free_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the storage will be full within 4 hours"
          description: "Delete data, add space or add nodes. A full node refuses writes that add data."
