# deploy/prometheus/prometheus.yml for the nodes of compose.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: polder
    static_configs:
      - targets: ["n1:9379", "n2:9379", "n3:9379"]
    scheme: https
    tls_config:
      ca_file: /polder-ca/ca.crt
    authorization:
      credentials_file: /polder-token/token
