# promtool test rules days_test.yml
#
# These tests are like those of alerts_test.yml, but last for days, so the rules run only once an hour.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: a certificate for a day is renewed after 12 hours
    interval: 1h
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_certificate_remaining_seconds{job="kv", instance="a", file="TLS.Cert"}'
        values: '86400-3600x12 86400-3600x12'
    promql_expr_test:
      - {eval_time: 22h, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})'}

  - name: a certificate is not renewed, and its pod gets a new address
    interval: 1h
    input_series:
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1x200'}
      - series: 'clusterkit_certificate_remaining_seconds{job="kv", instance="a", file="TLS.Cert"}'
        values: '86400-3600x17'
      - series: 'clusterkit_certificate_remaining_seconds{job="kv", instance="b", file="TLS.Cert"}'
        values: '_x18 21600-3600x5'
    promql_expr_test:
      - {eval_time: 19h, expr: *firing}
      - {eval_time: 21h, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitCertificateEnds"}', value: 1}]}

  - name: a cluster stays dead for days
    interval: 1h
    input_series:
      - {series: 'clusterkit_build_info{job="other", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1'}
      - {series: 'up{job="kv", instance="a"}', values: '1 0x80'}
    promql_expr_test:
      - {eval_time: 3d, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}

  - name: a cluster is deleted with its targets
    interval: 1h
    input_series:
      - {series: 'clusterkit_build_info{job="other", instance="a"}', values: '1x200'}
      - {series: 'clusterkit_build_info{job="kv", instance="a"}', values: '1'}
      - {series: 'up{job="kv", instance="a"}', values: '1'}
    promql_expr_test:
      - {eval_time: 23h, expr: *firing, exp_samples: [{labels: '{alertname="ClusterKitDown"}', value: 1}]}
      - {eval_time: 26h, expr: *firing}
