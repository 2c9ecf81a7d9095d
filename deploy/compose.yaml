# One node with PostgreSQL, Prometheus and Grafana.
#
#   deploy/secrets.sh && COMMIT=$(git rev-parse HEAD) docker compose -f deploy/compose.yaml up -d --build --wait
#
# Ports are bound to loopback. See docs/operating/monitoring.md.
name: holdfast

services:
  holdfast:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        COMMIT: ${COMMIT:-}
    image: holdfast:0.1.0
    # Must exceed --drain-timeout.
    stop_grace_period: 30s
    # A restart does not fix exit codes 2 and 4.
    restart: on-failure:5
    environment:
      HOLDFAST_HTTP: 0.0.0.0:8080
      HOLDFAST_ADMIN: 0.0.0.0:8081
      HOLDFAST_API_KEYS: /run/secrets/keys.yaml
      HOLDFAST_TLS_CERT: /run/secrets/cert.pem
      HOLDFAST_TLS_KEY: /run/secrets/key.pem
      HOLDFAST_SINK: postgres://holdfast@postgres:5432/shop?search_path=holdfast&sslmode=disable
      HOLDFAST_LOG_FORMAT: json
      PGPASSFILE: /run/secrets/pgpass
    secrets: [keys.yaml, cert.pem, key.pem, pgpass, health.key]
    volumes: ["holdfast-data:/var/lib/holdfast"]
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8081:8081"]
    networks: [front, store, watch]
    depends_on:
      postgres: {condition: service_healthy}
    healthcheck:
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
      start_period: 60s
      retries: 3
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ulimits:
      nofile: 65536
    deploy:
      resources:
        limits: {cpus: "2", memory: 2GiB, pids: 512}

  postgres:
    image: postgres:17.6-bookworm
    restart: unless-stopped
    stop_grace_period: 60s
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres.password
      POSTGRES_INITDB_ARGS: --encoding=UTF8 --data-checksums --auth-host=scram-sha-256
    secrets: [postgres.password, holdfast.password]
    volumes:
      - postgres-data:/var/lib/postgresql/data
      - ./postgres/init.sh:/docker-entrypoint-initdb.d/init.sh:ro
    ports: ["127.0.0.1:5432:5432"]
    networks: [front, store]
    healthcheck:
      test: ["CMD", "pg_isready", "--quiet", "--host=127.0.0.1", "--username=postgres", "--dbname=shop"]
      interval: 5s
      timeout: 3s
      start_period: 60s
      retries: 5
    shm_size: 128mb
    security_opt: ["no-new-privileges:true"]
    deploy:
      resources:
        limits: {cpus: "2", memory: 1GiB, pids: 256}

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
    secrets: [prometheus.key, cert.pem]
    volumes:
      - ./prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus-data:/prometheus
    ports: ["127.0.0.1:9090:9090"]
    networks: [front, watch]
    depends_on:
      holdfast: {condition: service_healthy}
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
  store: {internal: true}
  watch: {internal: true}

volumes:
  holdfast-data: {}
  postgres-data: {}
  prometheus-data: {}
  grafana-data: {}

# Created by deploy/secrets.sh and mounted in /run/secrets.
secrets:
  keys.yaml: {file: ./secrets/keys.yaml}
  cert.pem: {file: ./secrets/cert.pem}
  key.pem: {file: ./secrets/key.pem}
  pgpass: {file: ./secrets/pgpass}
  health.key: {file: ./secrets/health.key}
  prometheus.key: {file: ./secrets/prometheus.key}
  postgres.password: {file: ./secrets/postgres.password}
  holdfast.password: {file: ./secrets/holdfast.password}
  grafana.password: {file: ./secrets/grafana.password}
