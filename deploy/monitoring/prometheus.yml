# A starter configuration: scrape all ClusterKit nodes as one job, and load the rules in this
# directory.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: clusterkit
    # If reads require Security.AuthToken, add: authorization: {credentials_file: /etc/prometheus/clusterkit-token}
    static_configs:
      - targets: ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"] # HTTPAddr of every node
