# Prometheus for deploy/compose.yaml. Elsewhere the targets are the admin addresses of the nodes.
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
      - targets: ["holdfast:8081"]

  # The --metrics-addr of each webhook relay. HoldfastRelayStalled needs this job name.
  # - job_name: holdfast-relay
  #   static_configs:
  #     - targets: ["relay:8083"]

  - job_name: prometheus
    static_configs:
      - targets: ["localhost:9090"]
