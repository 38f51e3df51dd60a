rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a job keeps failing
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="job_failing", name="billing"}', values: '_x5 1x30 stale'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="job_failing", name="billing"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 6m, alertname: ClusterKitJobFailing}
      - eval_time: 7m
        alertname: ClusterKitJobFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: billing}
            exp_annotations:
              summary: "kv: billing keeps failing"
              description: "clusterkit status names the nodes and the partitions. The log of each node has the errors."
      - {eval_time: 37m, alertname: ClusterKitJobFailing}
  - name: a hook keeps failing
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="hook_failing", name="primary"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 6m, alertname: ClusterKitHookFailing}
      - eval_time: 7m
        alertname: ClusterKitHookFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: primary}
            exp_annotations:
              summary: "kv: the hook for the role primary keeps failing, or does not return"
              description: "clusterkit status names the nodes and the partitions. Check the store of each node."
  - name: a link is cut
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="disconnected", name=""}', values: '_x5 1x30 stale'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="disconnected", name=""}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitForwardsFailing}
      - eval_time: 6m
        alertname: ClusterKitForwardsFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: calls between running nodes fail"
              description: "clusterkit status names the nodes. Check the network between them, and their logs."
      - {eval_time: 37m, alertname: ClusterKitForwardsFailing}
  - name: forwards fail
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="forwards_failing", name="rooms"}', values: '_x5 1x30 stale'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="forwards_failing", name="rooms"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitForwardsFailing}
      - eval_time: 6m
        alertname: ClusterKitForwardsFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: kv}
            exp_annotations:
              summary: "kv: calls between running nodes fail"
              description: "clusterkit status names the nodes. Check the network between them, and their logs."
      - {eval_time: 37m, alertname: ClusterKitForwardsFailing}
  - name: a rollout is stuck
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="undeclared", name="rooms"}', values: '_x5 1x30 stale'}
      - {series: 'clusterkit_problems{job="kv", instance="b", kind="undeclared", name="rooms"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 19m, alertname: ClusterKitWorkloadNotServed}
      - eval_time: 20m
        alertname: ClusterKitWorkloadNotServed
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: rooms}
            exp_annotations:
              summary: "kv: no node serves rooms in some partitions"
              description: "Their primaries do not declare it. Finish the rollout, or declare it on every node. Set ForwardOnly on nodes that should run no work."
      - {eval_time: 37m, alertname: ClusterKitWorkloadNotServed}
  - name: the replicas of a state machine differ
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_differs", name="ledger"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitMachineDiffers}
      - eval_time: 6m
        alertname: ClusterKitMachineDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: kv, name: ledger}
            exp_annotations:
              summary: "kv: the replicas of the state machine ledger differ"
              description: "Stop the rollout, and fix the build. Then run clusterkit machine repair with the node whose state is right."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-replicas-differ
  - name: calls of the state machine ledger fail
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_blocked", severity="critical", name="ledger"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: ClusterKitMachineUnavailable}
      - eval_time: 6m
        alertname: ClusterKitMachineUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: kv, name: ledger}
            exp_annotations:
              summary: "kv: calls of the state machine ledger fail"
              description: "It has stopped on all replicas of a partition, or waits for a slow read or a full log. clusterkit status has the cause."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-a-machine-stops
      - {eval_time: 70m, alertname: ClusterKitMachineUnavailable}
  - name: the state machine ledger cannot save snapshots
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_save_failing", name="ledger"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 9m, alertname: ClusterKitMachineSaveFailing}
      - eval_time: 10m
        alertname: ClusterKitMachineSaveFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: ledger}
            exp_annotations:
              summary: "kv: the state machine ledger cannot save snapshots"
              description: "clusterkit status names the nodes and the error. Check their free space, and roll back or fix the build."
      - {eval_time: 70m, alertname: ClusterKitMachineSaveFailing}
  - name: 2 nodes cannot copy a state machine
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_copy_failing", name="ledger"}', values: '_x5 2x30 stale'}
    alert_rule_test:
      - {eval_time: 19m, alertname: ClusterKitMachineCopyFailing}
      - eval_time: 20m
        alertname: ClusterKitMachineCopyFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: ledger}
            exp_annotations:
              summary: "kv: 2 nodes cannot copy the state machine ledger"
              description: "clusterkit status names the nodes and the error. Check the free space of the receiver and of the sources."
      - {eval_time: 70m, alertname: ClusterKitMachineCopyFailing}
  - name: a state machine has stopped, and some primaries lack another
    interval: 1m
    input_series:
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_stopped", name="ledger"}', values: '_x5 3x30 stale'}
      - {series: 'clusterkit_problems{job="kv", instance="a", kind="machine_undeclared", name="search"}', values: '_x5 1x30 stale'}
    alert_rule_test:
      - {eval_time: 6m, alertname: ClusterKitMachineStopped}
      - eval_time: 7m
        alertname: ClusterKitMachineStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: ledger}
            exp_annotations:
              summary: "kv: the state machine ledger has stopped on 3 nodes"
              description: "clusterkit status names the nodes, the partitions and the command. Roll back or fix the build. If no build can apply the command, use clusterkit machine skip. After a hang, also restart the nodes."
              runbook_url: https://github.com/skshohagmiah/clusterkit/blob/main/docs/state-machines.md#when-a-machine-stops
      - eval_time: 20m
        alertname: ClusterKitWorkloadNotServed
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, name: search}
            exp_annotations:
              summary: "kv: no node serves search in some partitions"
              description: "Their primaries do not declare it. Finish the rollout, or declare it on every node. Set ForwardOnly on nodes that should run no work."
      - {eval_time: 37m, alertname: ClusterKitMachineStopped}
