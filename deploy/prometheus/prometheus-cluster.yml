# Prometheus for deploy/compose-cluster.yaml. Elsewhere the targets are the admin addresses of the nodes.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

# Add your Alertmanager here.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: holdfast
    scheme: https
    # An API key with the view role.
    authorization:
      credentials_file: /run/secrets/prometheus.key
    tls_config:
      ca_file: /run/secrets/cert.pem
    static_configs:
      - targets: ["n1:8081", "n2:8081", "n3:8081"]

  - job_name: prometheus
    static_configs:
      - targets: ["localhost:9090"]
