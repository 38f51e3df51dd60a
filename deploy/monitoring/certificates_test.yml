# promtool test rules certificates_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: a one-day certificate is renewed after 12 hours, and another is not renewed
    interval: 1h
    input_series:
      - {series: 'clusterkit_certificate_remaining_seconds{instance="a", file="node.pem"}', values: '86400-3600x12 86400-3600x12'}
      - {series: 'clusterkit_certificate_remaining_seconds{instance="b", file="node.pem"}', values: '86400-3600x23'}
    alert_rule_test:
      - {eval_time: 18h, alertname: ClusterKitCertificateEnds}
      - eval_time: 22h
        alertname: ClusterKitCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, file: node.pem}
            exp_annotations:
              summary: "b: node.pem expires in 2h 0m 0s"
              description: "Replace the certificate file. The node reloads it automatically."
