# Settings of 'holdfast serve --config FILE'. Every key is commented out and shows its default.
# Flags and environment variables override this file. Validate it with 'holdfast config check'.
# Any release may change or remove the flags that are marked as unstable.

# --- Node ---

# name of this node
#node-id: n1

# directory for the log, snapshots, change feed and SQLite database
#data-dir: holdfast-data

# memory limit in bytes; new orders are rejected at 90% (default: GOMEMLIMIT, else 80% of the machine's or cgroup's memory)
#memory-limit: 0

# percentage of the memory limit that shadow SKUs may use, at most 50; 0 allows none
#shadow-memory-percent: 10

# time limit for a graceful shutdown
#drain-timeout: 20s

# --- Addresses ---

# public listen address; port 0 picks a free port
#http: 127.0.0.1:8080

# admin listen address
#admin: 127.0.0.1:8081

# listen address for other nodes
#peer: 127.0.0.1:8082

# advertised public address (default: --http)
#advertise-http: ''

# advertised admin address (default: --admin)
#advertise-admin: ''

# advertised peer address (default: --peer)
#advertise-peer: ''

# --- Cluster ---

# comma-separated peer addresses of the cluster; identical on all nodes that create it
#join: ''

# data centre of this node; a node outside the primary site is a standby
#site: main

# failure domain of this node within its site, such as a rack
#zone: ''

# number of shards; fixed when the cluster is created
#shards: 4

# initial retention of settled orders and their keys; change it, and the separate retention of sold orders, with 'cluster set'
#retention: 24h0m0s

# today's date in UTC, as YYYY-MM-DD; on that day, start even if the clock disagrees with log time
#accept-clock: ''

# --- Database and change feed ---

# order database: sqlite, none, postgres://USER@HOST:PORT/DATABASE or mysql://...
#sink: sqlite

# ID of the cluster whose database this cluster takes over
#adopt-sink: ''

# maximum size of the change feed's files; 0 disables and deletes the feed
#feed-bytes: 1073741824

# retention of events in the change feed
#feed-age: 168h0m0s

# --- Security ---

# allow non-loopback listeners without TLS and authentication
#insecure: false

# YAML file of API key hashes
#api-keys: ''

# PEM certificate for the HTTP listeners
#tls-cert: ''

# PEM private key for --tls-cert
#tls-key: ''

# PEM certificate for peer connections
#peer-cert: ''

# PEM private key for --peer-cert
#peer-key: ''

# PEM CA certificates for verifying peers
#peer-ca: ''

# shared secret that replaces peer certificates
#join-token-file: ''

# comma-separated addresses or networks of proxies whose X-Forwarded-For names the client
#trusted-proxies: ''

# audit log file; reopened on SIGHUP (default: audit.log in the data directory)
#audit-log: ''

# --- Waiting room ---

# listen address for browsers that wait in a queue (default: none)
#waiting-room: ''

# URL to which the waiting page posts an active ticket
#checkout-url: ''

# --- Logging ---

# log level: debug, info, warn or error
#log-level: info

# log format: text or json
#log-format: text

# requests to log besides 500, 504 and slow ones: off, errors (every 5xx) or all
#log-requests: errors

# --- Tuning admission (unstable) ---

# requests per second above which a SKU becomes hot; 0 disables detection
#hot-rps: 2000

# maximum pending requests per shard; one SKU may use half; also scales the bounds on forwarded requests and carts
#max-pending: 65536

# maximum outcomes per SKU remembered until their deadline, such as refusals of retries
#max-remembered: 65536

# maximum records holding no stock, and refunds, per key name and SKU; plus 10 per unit of stock
#max-records-per-caller: 1000000

# --- Tuning HTTP (unstable) ---

# maximum public connections
#max-conns: 10000

# maximum waiting-room connections
#max-waiting-room-conns: 10000

# maximum queue polls per second; 0 is 1500 per processor
#max-queue-polls: 0

# maximum bytes of large bodies, batch responses and pages in flight; lowered by a small --memory-limit
#max-body-memory: 268435456

# time limit for reading a request body
#body-timeout: 5s

# time after which an idle connection is closed; must exceed the idle timeout of a proxy
#idle-timeout: 2m0s

# time without a request after which a draining node closes idle connections
#drain-grace: 1s

# --- Tuning the cluster (unstable) ---

# time limit for joining or creating a cluster, on top of --bootstrap-wait
#join-timeout: 1m0s

# lag of a standby replica above which an alert fires
#max-standby-lag: 10s

# time an empty node waits for an existing cluster before creating a new one
#bootstrap-wait: 5s

# maximum clock lag behind log time at startup, and skew between a leader and a majority
#max-clock-skew: 500ms

# maximum clock lead over log time at startup
#max-downtime: 168h0m0s

# minimum interval at which active replicas compare state hashes
#hash-every: 10s

# --- Tuning the disk (unstable) ---

# log growth after which a shard takes a snapshot
#snapshot-bytes: 268435456

# maximum snapshot age of a shard with new entries
#snapshot-age: 10m0s

# size of a log segment
#wal-segment-bytes: 67108864

# log size above which new commands are rejected
#wal-soft-bytes: 8589934592

# log size at which the node shuts down
#wal-hard-bytes: 10737418240

# write or fsync duration at which the node exits
#disk-stall-exit: 3s

# --- Tuning diagnostics (unstable) ---

# duration above which a request is logged as slow
#slow-request: 1s

# maximum request log records per second and key name; 500, 504 and slow ones count separately
#log-requests-rate: 100

# size at which the audit log rotates
#audit-file-bytes: 16777216

# number of audit log files, including the current file
#audit-files: 10

# refusals kept in memory for explain, 32 bytes each
#refusal-entries: 1048576

# how far the database may lag while a sale saturates the processors, up to 1m; 0 never postpones the flush
#max-flush-delay: 30s
