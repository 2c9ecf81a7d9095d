# Settings of 'holdfast serve --config FILE'. Every key is commented out and shows its default.
# Flags and environment variables override this file. Validate it with 'holdfast config check'.

# name of this node
#node-id: n1

# directory for the log, snapshots and SQLite database
#data-dir: holdfast-data

# public listen address; port 0 picks a free port
#http: 127.0.0.1:8080

# admin listen address
#admin: 127.0.0.1:8081

# listen address for other nodes
#peer: 127.0.0.1:8082

# order database: sqlite, none or postgres://USER@HOST:PORT/DATABASE
#sink: sqlite

# YAML file of API key hashes; reloaded on SIGHUP
#api-keys: ''

# PEM certificate for the HTTP listeners; reloaded on SIGHUP
#tls-cert: ''

# PEM private key for --tls-cert
#tls-key: ''

# log format: text or json
#log-format: text

# start even if the clock disagrees with log time
#accept-clock: false

# take over a database written by another cluster
#adopt-sink: false

# advertised admin address (default: --admin)
#advertise-admin: ''

# advertised public address (default: --http)
#advertise-http: ''

# advertised peer address (default: --peer)
#advertise-peer: ''

# maximum committed but unapplied entries per shard
#apply-backlog: 64

# size at which the audit log rotates
#audit-file-bytes: 16777216

# number of audit log files, including the current file
#audit-files: 10

# audit log file (default: audit.log in the data directory)
#audit-log: ''

# time limit for reading a request body
#body-timeout: 5s

# time an empty node waits for an existing cluster before creating a new one
#bootstrap-wait: 5s

# URL to which the waiting page posts an active ticket
#checkout-url: ''

# write or fsync duration at which the node exits
#disk-stall-exit: 3s

# time limit for a graceful shutdown
#drain-timeout: 20s

# retention of events in the change feed
#feed-age: 168h0m0s

# maximum size of the change feed's files; 0 disables and deletes the feed
#feed-bytes: 1073741824

# number of unflushed orders reported as a backlog
#flush-backlog: 1000000

# interval at which active replicas compare state hashes
#hash-every: 10s

# requests per second above which a SKU becomes hot; 0 disables detection
#hot-rps: 2000

# allow non-loopback listeners without TLS and authentication
#insecure: false

# comma-separated peer addresses of all nodes; identical on every node
#join: ''

# time limit for joining or creating a cluster
#join-timeout: 1m0s

# shared secret that replaces peer certificates; reloaded on SIGHUP
#join-token-file: ''

# log level: debug, info, warn or error
#log-level: info

# requests to log besides 500, 504 and slow ones: off, errors or all
#log-requests: errors

# maximum request log records per second
#log-requests-rate: 100

# maximum admin connections
#max-admin-conns: 256

# maximum size of a batch request body
#max-batch-bytes: 8388608

# time a batch may wait while --max-pending is half used
#max-batch-wait: 1s

# maximum size of a request body
#max-body-bytes: 65536

# maximum bytes of all bodies in flight
#max-body-memory: 268435456

# maximum clock lag behind log time at startup, and skew between a leader and a majority
#max-clock-skew: 500ms

# maximum public connections
#max-conns: 10000

# maximum clock lead over log time at startup
#max-downtime: 168h0m0s

# maximum requests that wait for the change feed
#max-feed-waits: 64

# maximum forwarded requests in flight per peer
#max-forwarded: 65536

# maximum forwarded bytes in flight per peer
#max-forwarded-bytes: 67108864

# maximum requests waiting for a leader
#max-leaderless: 65536

# maximum orders per SKU waiting for units in flight
#max-parked: 65536

# maximum pending requests per shard
#max-pending: 65536

# maximum queue polls per second; 0 is 1500 per processor
#max-queue-polls: 0

# maximum fences and orders holding no stock, per API key name and SKU; plus 10 per unit of stock
#max-records-per-caller: 1000000

# maximum remembered refusals of retries per SKU
#max-remembered: 65536

# maximum waiting-room connections
#max-waiting-room-conns: 10000

# memory limit in bytes; new orders are rejected at 90% (default: GOMEMLIMIT, else 80% of available memory)
#memory-limit: 0

# PEM CA certificates for verifying peers
#peer-ca: ''

# PEM certificate for peer connections; reloaded on SIGHUP
#peer-cert: ''

# PEM private key for --peer-cert
#peer-key: ''

# YAML list of {question, answer} for challenges
#questions: ''

# refusals kept in memory for explain, 32 bytes each
#refusal-entries: 1048576

# strict (confirm leadership before refusing) or fast (skip the check)
#refusals: strict

# initial retention of settled orders and their keys; change it with 'cluster set'
#retention: 24h0m0s

# number of shards; fixed when the cluster is created
#shards: 4

# duration above which a request is logged as slow
#slow-request: 1s

# maximum snapshot age of a shard with new entries
#snapshot-age: 10m0s

# log growth after which a shard takes a snapshot
#snapshot-bytes: 268435456

# listen address for browsers that wait in a queue (default: none)
#waiting-room: ''

# log size at which the node shuts down
#wal-hard-bytes: 10737418240

# size of a log segment
#wal-segment-bytes: 67108864

# log size above which new commands are rejected
#wal-soft-bytes: 8589934592
