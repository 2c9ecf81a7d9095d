# A trial cluster on one machine: three nodes with SQLite, Prometheus and Grafana. In production,
# run each node on a separate machine.
#
#   deploy/secrets.sh && COMMIT=$(git rev-parse HEAD) docker compose -f deploy/compose-cluster.yaml up -d --build --wait
#
# Ports are bound to loopback: n1 8080 and 8081, n2 8180 and 8181, n3 8280 and 8281. See
# docs/tutorials/cluster.md.
name: holdfast-cluster

x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    args:
      COMMIT: ${COMMIT:-}
  image: holdfast:0.1.0
  # Must exceed --drain-timeout.
  stop_grace_period: 30s
  # A restart fixes exit code 3 once the other nodes are up, but not codes 2 and 4.
  restart: on-failure:5
  networks: [front, peers, watch]
  healthcheck:
    # Succeeds once every shard has a leader. That takes a quorum, so nodes must not wait for each
    # other's health.
    test:
      - CMD
      - /holdfast
      - sku
      - list
      - --limit=1
      - --admin-addr=https://localhost:8081
      - --ca=/run/secrets/cert.pem
      - --api-key-file=/run/secrets/health.key
    interval: 5s
    timeout: 3s
    start_period: 120s
    retries: 3
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  deploy:
    resources:
      limits: {cpus: "2", memory: 2GiB, pids: 512}

x-settings: &settings
  HOLDFAST_HTTP: 0.0.0.0:8080
  HOLDFAST_ADMIN: 0.0.0.0:8081
  HOLDFAST_PEER: 0.0.0.0:8082
  # The same list on every node.
  HOLDFAST_JOIN: n1:8082,n2:8082,n3:8082
  HOLDFAST_API_KEYS: /run/secrets/keys.yaml
  HOLDFAST_TLS_CERT: /run/secrets/cert.pem
  HOLDFAST_TLS_KEY: /run/secrets/key.pem
  HOLDFAST_PEER_CA: /run/secrets/ca.crt
  HOLDFAST_LOG_FORMAT: json

services:
  n1:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_NODE_ID: n1
      HOLDFAST_ADVERTISE_HTTP: n1:8080
      HOLDFAST_ADVERTISE_ADMIN: n1:8081
      HOLDFAST_ADVERTISE_PEER: n1:8082
      HOLDFAST_PEER_CERT: /run/secrets/n1.crt
      HOLDFAST_PEER_KEY: /run/secrets/n1.key
    secrets: [keys.yaml, cert.pem, key.pem, health.key, ca.crt, n1.crt, n1.key]
    volumes: ["n1-data:/var/lib/holdfast"]
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8081:8081"]

  n2:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_NODE_ID: n2
      HOLDFAST_ADVERTISE_HTTP: n2:8080
      HOLDFAST_ADVERTISE_ADMIN: n2:8081
      HOLDFAST_ADVERTISE_PEER: n2:8082
      HOLDFAST_PEER_CERT: /run/secrets/n2.crt
      HOLDFAST_PEER_KEY: /run/secrets/n2.key
    secrets: [keys.yaml, cert.pem, key.pem, health.key, ca.crt, n2.crt, n2.key]
    volumes: ["n2-data:/var/lib/holdfast"]
    ports: ["127.0.0.1:8180:8080", "127.0.0.1:8181:8081"]

  n3:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_NODE_ID: n3
      HOLDFAST_ADVERTISE_HTTP: n3:8080
      HOLDFAST_ADVERTISE_ADMIN: n3:8081
      HOLDFAST_ADVERTISE_PEER: n3:8082
      HOLDFAST_PEER_CERT: /run/secrets/n3.crt
      HOLDFAST_PEER_KEY: /run/secrets/n3.key
    secrets: [keys.yaml, cert.pem, key.pem, health.key, ca.crt, n3.crt, n3.key]
    volumes: ["n3-data:/var/lib/holdfast"]
    ports: ["127.0.0.1:8280:8080", "127.0.0.1:8281:8081"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
    secrets: [prometheus.key, cert.pem]
    volumes:
      - ./prometheus/prometheus-cluster.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus-data:/prometheus
    ports: ["127.0.0.1:9090:9090"]
    networks: [front, watch]
    healthcheck:
      test: ["CMD", "wget", "--quiet", "--tries=1", "--spider", "http://localhost:9090/-/ready"]
      interval: 5s
      timeout: 3s
      start_period: 30s
      retries: 5
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 1GiB, pids: 128}

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana.password
      GF_USERS_ALLOW_SIGN_UP: "false"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/holdfast.json
    secrets: [grafana.password]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/holdfast.json:/etc/grafana/dashboards/holdfast.json:ro
      - grafana-data:/var/lib/grafana
    ports: ["127.0.0.1:3000:3000"]
    networks: [front, watch]
    depends_on:
      prometheus: {condition: service_healthy}
    healthcheck:
      test: ["CMD", "wget", "--quiet", "--tries=1", "--spider", "http://localhost:3000/api/health"]
      interval: 5s
      timeout: 3s
      start_period: 60s
      retries: 5
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512MiB, pids: 256}

# Only front is reachable from the host.
networks:
  front: {}
  peers: {internal: true}
  watch: {internal: true}

volumes:
  n1-data: {}
  n2-data: {}
  n3-data: {}
  prometheus-data: {}
  grafana-data: {}

# Created by deploy/secrets.sh. No container gets the CA key.
secrets:
  keys.yaml: {file: ./secrets/keys.yaml}
  cert.pem: {file: ./secrets/cert.pem}
  key.pem: {file: ./secrets/key.pem}
  health.key: {file: ./secrets/health.key}
  prometheus.key: {file: ./secrets/prometheus.key}
  grafana.password: {file: ./secrets/grafana.password}
  ca.crt: {file: ./secrets/peers/ca.crt}
  n1.crt: {file: ./secrets/peers/node-n1.crt}
  n1.key: {file: ./secrets/peers/node-n1.key}
  n2.crt: {file: ./secrets/peers/node-n2.crt}
  n2.key: {file: ./secrets/peers/node-n2.key}
  n3.crt: {file: ./secrets/peers/node-n3.crt}
  n3.key: {file: ./secrets/peers/node-n3.key}
