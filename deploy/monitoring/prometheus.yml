# A starter configuration: scrape all ClusterKit nodes as one job, and load the rules in this
# directory.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: clusterkit
    scheme: https
    tls_config:
      ca_file: clusterkit-ca.pem # clusterkit keys show ca >clusterkit-ca.pem
      server_name: node.clusterkit # Every node has this name, whatever its address is.
    # With AUTH_READS, save the output of "clusterkit keys show token", and add:
    # authorization: {credentials_file: clusterkit-token}
    static_configs:
      - targets: ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"] # HTTPAddr of every node
