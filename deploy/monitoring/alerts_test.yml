# promtool test rules alerts_test.yml
#
# Each check lists all alerts that fire, so one without exp_samples expects none. These series are written by hand, for
# what the lifecycle matrix cannot produce. Its TestAlerts runs the rules on the series of real nodes.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one of two clusters dies, and returns
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="other", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x4 stale _x4 1x9'}
      - {series: 'up{job="kv", instance="a"}', values: '1x4 0x4 1x9'}
    promql_expr_test:
      - {eval_time: 5m45s, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})'}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 10m, expr: *firing}

  - name: no scrape has ever succeeded
    interval: 1m
    input_series:
      - {series: 'up{job="kv", instance="a"}', values: '0x9'}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}

  - name: the scrapes fail, and Prometheus keeps the last healthy values
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x4'}
      - {series: 'up{job="kv", instance="a"}', values: '1x4 0x9'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}

  - name: the only node that returns has no quorum
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}', values: '1x9'}
      - {series: 'clusterkit_expects_calls{job="kv", instance="a"}', values: '0x9'}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}

  - name: a lost quorum pages once
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}'
        values: '0x4 1x4 0x9'
    promql_expr_test:
      - {eval_time: 9m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 10m, expr: *firing}

  - name: different topologies page once, and until the repair has ended
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="topology_differs", severity="critical"}'
        values: '_x2 1x4 stale _ 1x2 stale'
      - series: 'clusterkit_problems{job="kv", instance="b", kind="topology_differs", severity="critical"}'
        values: '_x2 1x4 stale'
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 2m
        expr: *firing
        exp_samples: &differs [{labels: '{alertname="ClusterKitTopologyDiffers"}', value: 1}]
      - {eval_time: 6m, expr: *firing, exp_samples: *differs}
      - {eval_time: 8m, expr: *firing, exp_samples: *differs}
      - {eval_time: 17m, expr: *firing}

  - name: different topologies page without a quorum too
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}', values: '1x9'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="topology_differs", severity="critical"}'
        values: '1x9'
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ClusterKitDown"}', value: 1}
          - {labels: '{alertname="ClusterKitTopologyDiffers"}', value: 1}

  - name: the tickets for a dead node resolve when the quorum goes
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="node_down", severity="degraded"}'
        values: '1x30'
      - series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}'
        values: '0x14 1x15'
      - {series: 'up{job="kv", instance="b"}', values: '1x14 0x15'}
      - {series: 'up{job="kv", instance="c"}', values: '0x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ClusterKitDegraded"}', value: 1}
          - {labels: '{alertname="ClusterKitNodeMissing"}', value: 1}
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="ClusterKitDegraded"}', value: 1}
          - {labels: '{alertname="ClusterKitDown"}', value: 1}
      - {eval_time: 17m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}

  - name: the quorum returns, but partitions stay offline
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}'
        values: '0x4 1x4 0x9'
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="offline", severity="critical"}', values: '_x10 1x9'}
    promql_expr_test:
      - {eval_time: 10m45s, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 12m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCritical"}', value: 1}]}

  - name: the cluster crashes again and again
    interval: 30s
    input_series:
      - series: 'clusterkit_build_info{job="kv", instance="a"}'
        values: '1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1x40'
    promql_expr_test:
      - {eval_time: 3m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 15m, expr: *firing}

  - name: one node is not scraped, and its last values are alarming
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="b"}', values: '1'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="no_quorum", severity="critical"}', values: '1'}
      - {series: 'up{job="kv", instance="b"}', values: '1 0x20'}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitNodeMissing"}', value: 1}]}

  - name: a node takes long to start
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="b"}', values: '1x200'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="no_quorum", severity="critical"}', values: '1x20'}
      - {series: 'clusterkit_expects_calls{job="kv", instance="b"}', values: '0x20'}
      - {series: 'clusterkit_ready{job="kv", instance="b", check="member"}', values: '0x20'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitNodeMissing"}', value: 1}]}

  - name: a scrape each minute happens to see a failover
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="offline", severity="critical"}'
        values: '_ 1 stale'
    promql_expr_test:
      - {eval_time: 1m45s, expr: *firing}
      - {eval_time: 2m, expr: *firing}

  - name: two critical problems alternate
    interval: 30s
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="hook_slow", severity="critical"}'
        values: '1 stale 1 stale 1 stale 1 stale 1 stale'
      - series: 'clusterkit_problems{job="kv", instance="a", kind="hook_failing", severity="critical"}'
        values: '_ 1 stale 1 stale 1 stale 1 stale 1 stale'
    promql_expr_test:
      - {eval_time: 45s, expr: *firing}
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCritical"}', value: 2}]}
      - {eval_time: 4m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCritical"}', value: 2}]}
      - {eval_time: 6m15s, expr: *firing}

  - name: two nodes report the same failing job
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="job_failing", severity="degraded", name="import"}'
        values: '1x20'
      - series: 'clusterkit_problems{job="kv", instance="b", kind="job_failing", severity="degraded", name="import"}'
        values: '1x20'
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
    alert_rule_test:
      - eval_time: 10m
        alertname: ClusterKitDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, kind: job_failing, name: import}
            exp_annotations:
              summary: kv has the problem job_failing in import
              description: clusterkit status names the nodes and the partitions, and says what to do.
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/problems.md#job_failing

  - name: a pause is forgotten
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="paused", severity="warning"}', values: '1x40'}
    promql_expr_test:
      - {eval_time: 29m, expr: *firing}
      - {eval_time: 30m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitAdvice"}', value: 1}]}

  - name: a loss shows only at new addresses
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_data_losses_total{job="kv", instance="a"}', values: '0x4 stale'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="healthy"}', values: '16x4 stale'}
      - {series: 'clusterkit_data_losses_total{job="kv", instance="b"}', values: '_x6 16x80'}
      - {series: 'clusterkit_partitions{job="kv", instance="b", state="healthy"}', values: '_x6 16x80'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDataLost"}', value: 1}]}
      - {eval_time: 70m, expr: *firing}

  - name: a loss ends an outage of two hours
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_data_losses_total{job="kv", instance="a"}', values: '3x4 stale _x120 4x70'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="healthy"}', values: '16x200'}
    promql_expr_test:
      - {eval_time: 126m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDataLost"}', value: 1}]}
      - {eval_time: 190m, expr: *firing}

  - name: a state is lost before the first scrape of a process, and again later
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_uptime_seconds{job="kv", instance="a"}', values: '5+60x200'}
      - {series: 'clusterkit_state_losses_total{job="kv", instance="a", state="sums"}', values: '2x99 3x100'}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDataLost"}', value: 1}]}
      - {eval_time: 70m, expr: *firing}
      - {eval_time: 101m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDataLost"}', value: 1}]}
      - {eval_time: 170m, expr: *firing}

  - name: an old loss is followed by a split and a new node
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_data_losses_total{job="kv", instance="a"}', values: '3x4 6x9'}
      - {series: 'clusterkit_partitions{job="kv", instance="a", state="healthy"}', values: '12x4 24x9'}
      - {series: 'clusterkit_data_losses_total{job="kv", instance="b"}', values: '_x8 6x5'}
      - {series: 'clusterkit_partitions{job="kv", instance="b", state="healthy"}', values: '_x8 24x5'}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 10m, expr: *firing}

  - name: calls fail always in one table, once in another, and rarely in a third
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_table_failed_calls_total{job="kv", instance="a", table="always"}', values: '0+5x20'}
      - {series: 'clusterkit_table_failed_calls_total{job="kv", instance="a", table="once"}', values: '0x4 50x15'}
      - {series: 'clusterkit_table_failed_calls_total{job="kv", instance="a", table="rarely"}', values: '0+5x20'}
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="rarely"}', values: '0+5000x20'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCallsFail"}', value: 1}]}

  - name: one table is overloaded, and another gets invalid requests
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="users"}', values: '0+600x20'}
      - series: 'clusterkit_table_errors_total{job="kv", instance="a", table="users", reason="overloaded"}'
        values: '0+60x20'
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="carts"}', values: '0+600x20'}
      - series: 'clusterkit_table_errors_total{job="kv", instance="a", table="carts", reason="invalid"}'
        values: '0+60x20'
    promql_expr_test:
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCallsFail"}', value: 1}]}

  - name: a rare call fails each time
    interval: 15s
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_route_requests_total{job="kv", instance="a", route="chat", outcome="unknown"}'
        values: '0x3 1x3 2x3 3x3 4x3 5x3 6x3 7x3 8x3 9x3'
    promql_expr_test:
      - {eval_time: 9m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCallsFail"}', value: 1}]}

  - name: a few requests fail, and many are denied
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_table_requests_total{job="kv", instance="a", table="users"}', values: '0+1000x20'}
      - series: 'clusterkit_table_errors_total{job="kv", instance="a", table="users", reason="unavailable"}'
        values: '0+40x20'
      - series: 'clusterkit_table_errors_total{job="kv", instance="a", table="users", reason="denied"}'
        values: '0+500x20'
      - series: 'clusterkit_route_requests_total{job="kv", instance="a", route="chat", outcome="local"}'
        values: '0+1000x20'
      - series: 'clusterkit_route_requests_total{job="kv", instance="a", route="chat", outcome="unknown"}'
        values: '0+5x20'
    promql_expr_test:
      - {eval_time: 10m, expr: *firing}

  - name: a job sometimes succeeds
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="job_failing", severity="degraded"}'
        values: '1x7 stale 1x7 stale'
    promql_expr_test:
      - {eval_time: 12m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDegraded"}', value: 1}]}
      - {eval_time: 20m, expr: *firing}

  - name: a node restarts between scrapes
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_uptime_seconds{job="kv", instance="a"}'
        values: '10 70 10 70 10 70 10 70 10 70 10 70 10 70 10 70 10 70 10 70 10 70 10 70'
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 21m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitNodeMissing"}', value: 1}]}

  - name: a node has stopped restarting
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_uptime_seconds{job="kv", instance="a"}', values: '50-5x5 85+60x20'}
    promql_expr_test:
      - {eval_time: 16m, expr: *firing}

  - name: two nodes share a host, and one found damage long ago
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_damage_found_total{job="kv", instance="a", node="host", exported_node="n1"}'
        values: '1x9'
      - series: 'clusterkit_damage_found_total{job="kv", instance="b", node="host", exported_node="n2"}'
        values: '0x9'
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}

  - name: the nodes are scraped in turn after the quorum has returned
    interval: 15s
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="b"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="no_quorum", severity="critical"}'
        values: '1x11 0x9'
      - series: 'clusterkit_problems{job="kv", instance="b", kind="no_quorum", severity="critical"}'
        values: '1x12 0x9'
    promql_expr_test:
      - {eval_time: 3m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 3m15s, expr: *firing}

  - name: one route is unavailable, and another gets invalid requests
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_route_requests_total{job="kv", instance="a", route="chat", outcome="unavailable"}'
        values: '0+60x20'
      - series: 'clusterkit_route_requests_total{job="kv", instance="a", route="cart", outcome="invalid"}'
        values: '0+60x20'
    promql_expr_test:
      - {eval_time: 10m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCallsFail"}', value: 1}]}

  - name: one disk fills up quickly, another slowly, and a third is replaced
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_replica_disk_free_bytes{job="kv", instance="a"}', values: '200000-1000x90'}
      - {series: 'clusterkit_replica_disk_free_bytes{job="kv", instance="b"}', values: '200000-10x90'}
      - {series: 'clusterkit_replica_disk_free_bytes{job="kv", instance="c"}', values: '200000-9000x9 stale'}
    promql_expr_test:
      - {eval_time: 20m, expr: *firing}
      - {eval_time: 40m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitStorageFillsUp"}', value: 1}]}

  - name: a node finds damage as it starts at a new address
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_damage_found_total{job="kv", instance="a", node="n2"}', values: '2x4 stale'}
      - {series: 'clusterkit_damage_found_total{job="kv", instance="b", node="n2"}', values: '_x6 3x70'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDamageFound"}', value: 1}]}
      - {eval_time: 70m, expr: *firing}

  - name: a key is parked
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_replica_parked_keys{job="kv", instance="a", table="orders"}', values: '0x4 1x9'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitKeysParked"}', value: 1}]}

  - name: a leave is blocked, and the alert leaves most of a pod's hour to act
    interval: 1m
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_problems{job="kv", instance="a", kind="leave_blocked", severity="degraded"}'
        values: '1x30 stale'
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - eval_time: 11m
        expr: 'count by (alertname, kind) (ALERTS{alertstate="firing"})'
        exp_samples: [{labels: '{alertname="ClusterKitDegraded", kind="leave_blocked"}', value: 1}]
      - {eval_time: 35m, expr: *firing}

  - name: all nodes come back empty, after a gap and at new addresses
    interval: 1m
    input_series:
      - {series: 'clusterkit_cluster_info{job="kv", instance="a", cluster_id="old"}', values: '1x9 stale'}
      - {series: 'clusterkit_cluster_info{job="kv", instance="b", cluster_id="new"}', values: '_x30 1x70'}
      - {series: 'clusterkit_cluster_info{job="kv", instance="c", cluster_id="new"}', values: '_x31 1x69'}
    promql_expr_test:
      - {eval_time: 29m, expr: &replaced 'count by (job, cluster_id) (ALERTS{alertname="ClusterKitReplaced"})'}
      - {eval_time: 30m, expr: *replaced, exp_samples: &new [{labels: '{job="kv", cluster_id="new"}', value: 1}]}
      - {eval_time: 89m, expr: *replaced, exp_samples: *new}
      - {eval_time: 91m, expr: *replaced}

  - name: a node comes back empty between two scrapes, and then with its data
    interval: 1m
    input_series:
      - {series: 'clusterkit_cluster_info{job="kv", instance="a", cluster_id="old"}', values: '1x69 stale _x9 1x9'}
      - {series: 'clusterkit_cluster_info{job="kv", instance="a", cluster_id="new"}', values: '_x70 1x9 stale'}
    promql_expr_test:
      - {eval_time: 70m, expr: *replaced, exp_samples: *new}
      - {eval_time: 81m, expr: *replaced}

  - name: a first start, a restart, a rollout that adds the metric, and separate clusters replace nothing
    interval: 1m
    input_series:
      - {series: 'clusterkit_cluster_info{job="first", instance="a", cluster_id="1"}', values: '_x20 1x30'}
      - {series: 'clusterkit_cluster_info{job="restart", instance="a", cluster_id="2"}', values: '1x9 stale'}
      - {series: 'clusterkit_cluster_info{job="restart", instance="b", cluster_id="2"}', values: '_x20 1x30'}
      - {series: 'clusterkit_build_info{job="rollout", instance="a"}', values: '1x50'}
      - {series: 'clusterkit_cluster_info{job="rollout", instance="a", cluster_id="3"}', values: '_x20 1x30'}
      - {series: 'clusterkit_cluster_info{job="gone", instance="a", cluster_id="4"}', values: '1x9 stale'}
      - {series: 'clusterkit_cluster_info{job="shared", instance="a", cluster_id="5"}', values: '1x50'}
      - {series: 'clusterkit_cluster_info{job="shared", instance="b", cluster_id="6"}', values: '_x20 1x30'}
    promql_expr_test:
      - {eval_time: 50m, expr: 'count_over_time(ALERTS{alertname="ClusterKitReplaced"}[1h])'}
