# Prometheus rules for ClusterKit. Scrape each cluster as one job, every 15 to 30 seconds. Page someone for the severity
# critical, open a ticket for warning, and only display info. docs/problems.md has the steps for each alert.
#
# The nodes decide what is wrong and how much it matters, and three alerts pass that on. The others cover what no node
# can tell from its present state: that it is absent, that something has happened, or that a trend will end badly.
#
# After a failed scrape, Prometheus may keep a node's old values for five minutes. "unless up == 0" leaves those out.
groups:
  - name: clusterkit
    interval: 15s
    rules:
      # 1 if Prometheus reaches a node that has a quorum, and otherwise 0. A dead cluster has no metrics, so the rule
      # remembers it: while its targets are down, and for a day if they have vanished, as deleted pods do.
      - record: job:clusterkit_quorum:bool
        expr: |
          group by (job) (
            clusterkit_build_info
              unless on (job, instance) clusterkit_problems{kind="no_quorum"} > 0
              unless on (job, instance) up == 0
          )
          or 0 * group by (job) (
            clusterkit_build_info
              or (last_over_time(job:clusterkit_quorum:bool[1d]) and on (job) up == 0)
              or max_over_time(job:clusterkit_quorum:bool[1d]) == 1
          )

      # The problems that the nodes report. Of no_quorum, only the nodes that are cut off remain: one that starts or
      # stops is no news, and ClusterKitDown covers the case that none has a quorum.
      - record: job_kind_name_severity:clusterkit_problems:max
        expr: |
          max by (job, kind, name, severity) (
            clusterkit_problems > 0
              unless (clusterkit_problems{kind="no_quorum"} and on (job, instance) clusterkit_expects_calls == 0)
              unless on (job) job:clusterkit_quorum:bool == 0
              unless on (job, instance) up == 0
          )

      # The count belongs to the cluster, so this series continues when all nodes get new addresses. A split doubles
      # both the losses and the partitions, and thus leaves it unchanged.
      - record: job:clusterkit_data_losses:per_partition
        expr: max by (job) (clusterkit_data_losses_total / sum without (state) (clusterkit_partitions))

      # The series of an ID continues when the nodes get new addresses.
      - record: job_cluster_id:clusterkit_cluster_info:group
        expr: group by (job, cluster_id) (clusterkit_cluster_info unless on (job, instance) up == 0)

      # After the plain case come a crash loop, a quorum that has returned to a cluster whose calls still fail, and a
      # wrong configuration. The third keeps the page open until ClusterKitCritical takes over.
      - alert: ClusterKitDown
        expr: |
          job:clusterkit_quorum:bool == 0
            or resets(job:clusterkit_quorum:bool[10m]) >= 4
            or (avg_over_time(job:clusterkit_quorum:bool[2m]) < 0.7
              and on (job) job_kind_name_severity:clusterkit_problems:max{severity="critical"})
            or absent(job:clusterkit_quorum:bool)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.job \"ClusterKit\" }}: Prometheus reaches no node that keeps a quorum"
          description: "Start every node with its data directory. If they run, check the network and the scrapes."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#clusterkitdown

      # The cluster has been critical for a minute of the last two. "for" would start over whenever a failing
      # role moves to the next node, or one problem turns into another.
      - alert: ClusterKitCritical
        expr: |
          max_over_time(
            job_kind_name_severity:clusterkit_problems:max{severity="critical", kind!="topology_differs"}[1m]
          )
          and on (job) count_over_time(
            group by (job) (job_kind_name_severity:clusterkit_problems:max{severity="critical"})[2m:15s]
          ) > 4
        labels: {severity: critical}
        annotations: &problem
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}{{ with $labels.name }} in {{ . }}{{ end }}"
          description: "clusterkit status names the nodes and the partitions, and says what to do."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#{{$labels.kind}}

      # This problem is never a passing state, so it pages at once, and also if it has cost the cluster its quorum. The
      # page stays open while the repair stops one node after the other.
      - alert: ClusterKitTopologyDiffers
        expr: group by (job) (max_over_time(clusterkit_problems{kind="topology_differs"}[5m]) > 0)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the nodes have different topologies"
          description: "Stop any rollout. clusterkit status names the nodes, and says how to repair them."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#topology_differs

      # The problem has lasted for ten of the last 20 minutes, so a job that sometimes succeeds counts too.
      - alert: ClusterKitDegraded
        expr: |
          max_over_time(job_kind_name_severity:clusterkit_problems:max{severity="degraded"}[2m])
            and count_over_time(job_kind_name_severity:clusterkit_problems:max[20m:15s]) > 40
        labels: {severity: warning}
        annotations: *problem

      - alert: ClusterKitAdvice
        expr: job_kind_name_severity:clusterkit_problems:max{severity="warning"}
        for: 30m
        labels: {severity: info}
        annotations: *problem

      # It fires for an hour after a loss. The second condition is for a loss at the end of a longer outage.
      # Each process counts the losses of states itself, possibly before its first scrape.
      - alert: ClusterKitDataLost
        expr: |
          job:clusterkit_data_losses:per_partition > min_over_time(job:clusterkit_data_losses:per_partition[1h])
          or job:clusterkit_data_losses:per_partition
            > last_over_time(job:clusterkit_data_losses:per_partition[7d] offset 1h)
          or max by (job) (
            clusterkit_state_losses_total > min_over_time(clusterkit_state_losses_total[1h])
              or clusterkit_state_losses_total > 0 and on (job, instance) clusterkit_uptime_seconds < 3600
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a partition resumed from a replica that may be missing acknowledged writes"
          description: "The logs name the partition and the reason. Restore the data from its source or a backup."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#writes-may-be-lost

      # Nodes that all start without their data form a new cluster, which is healthy. The alert fires for an hour after
      # an ID has first appeared, if another ID of the last week is gone.
      - alert: ClusterKitReplaced
        expr: |
          (
            job_cluster_id:clusterkit_cluster_info:group
              unless last_over_time(job_cluster_id:clusterkit_cluster_info:group[7d] offset 1h)
          ) and on (job) (
            last_over_time(job_cluster_id:clusterkit_cluster_info:group[7d])
              unless job_cluster_id:clusterkit_cluster_info:group
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the new cluster {{ $labels.cluster_id }} has replaced the previous one"
          description: "The nodes have started without their data. Stop them, and look for their data directories."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#clusterkitreplaced

      # Calls can fail in a sound cluster, for example from overload. The three parts are the calls of a table that
      # gave up, the requests that its primaries refused, which include those of outside clients, and routed requests.
      - alert: ClusterKitCallsFail
        expr: |
          (
            sum by (job, table) (rate(clusterkit_table_failed_calls_total[2m])) > 0
              unless sum by (job, table) (rate(clusterkit_table_failed_calls_total[2m]))
                / sum by (job, table) (rate(clusterkit_table_requests_total[2m])) <= 0.001
          )
          or sum by (job, table) (rate(clusterkit_table_errors_total{reason!~"invalid|denied"}[2m]))
            / sum by (job, table) (rate(clusterkit_table_requests_total[2m])) > 0.05
          or sum by (job, route) (rate(clusterkit_route_requests_total{outcome=~"unavailable|unknown"}[2m]))
            / sum by (job, route) (rate(clusterkit_route_requests_total[2m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: calls of {{ or $labels.table $labels.route }} keep failing"
          description: "Run clusterkit status. If it shows no problem, look for overload or for very short deadlines."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#clusterkitcallsfail

      - alert: ClusterKitNodeMissing
        expr: |
          group by (job, instance) (
            up == 0 or clusterkit_ready{check="member"} == 0
              or (resets(clusterkit_uptime_seconds[30m]) >= 5 and clusterkit_uptime_seconds < 480)
          ) and on (job) job:clusterkit_quorum:bool == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} cannot be scraped, has not joined, or keeps restarting"
          description: "See the target's error in Prometheus, and the node's log and GET /ready."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#clusterkitnodemissing

      # A fifth remains of the longest validity that the cluster has had in 30 days. The threshold is relative, so that
      # it suits certificates for a day and for a year.
      - alert: ClusterKitCertificateEnds
        expr: |
          clusterkit_certificate_remaining_seconds < on (job, file) group_left
            0.2 * max by (job, file) (max_over_time(clusterkit_certificate_remaining_seconds[30d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the certificate file. The node reloads it automatically."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/security.md#use-your-own-authority

      - alert: ClusterKitStorageFillsUp
        expr: |
          predict_linear(clusterkit_replica_disk_free_bytes[1h], 4 * 3600) < 0
            and clusterkit_replica_disk_free_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the storage will be full within 4 hours"
          description: "Delete data, add space or add nodes. A full node refuses writes that add data."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#a-disk-is-full

      # A repair can be over between two scrapes, but the disk remains suspect. If the targets have a label "node" of
      # their own, Prometheus renames ours to exported_node.
      - alert: ClusterKitDamageFound
        expr: |
          max by (job, node, exported_node) (clusterkit_damage_found_total)
            > min by (job, node, exported_node) (min_over_time(clusterkit_damage_found_total[1h]))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ or $labels.exported_node $labels.node }} has found damage or a stopped machine"
          description: "Its log says which. Damage is repaired automatically, but replace a disk on which it returns."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#damaged

      # Health covers nodes and partitions, and not single keys.
      - alert: ClusterKitKeysParked
        expr: sum by (job, table) (clusterkit_replica_parked_keys) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} keys of table {{ $labels.table }} are parked"
          description: "Their Reconcile function crashes the process. Fix it, and then write or delete the keys."
          runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#a-key-crashes-the-nodes
