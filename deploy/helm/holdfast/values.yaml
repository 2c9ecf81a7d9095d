# One release is one site of a cluster. The guide is docs/operating/kubernetes.md.

image:
  # Required: where you have pushed the image, without a tag.
  repository: ""
  # The default is the chart's appVersion. A digest takes precedence.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. Only a standby may have fewer than three.
replicas: 3
# Fixed when the cluster is created.
shards: 4
# A node's ID is its pod's name. A pod that has lost its volume needs a new one, for example
# {holdfast-1: holdfast-1b}.
nodeIds: {}
# The IDs for which you have run "holdfast cluster remove". Only their pods can be scaled away.
removedNodes: []
# Further settings of docs/reference/configuration.md, for example {log-level: debug}. A list is one string:
# {trusted-proxies: "10.0.0.0/8,192.168.0.0/16"}. A node with an unknown setting logs it and exits.
settings: {}
# Further environment variables of the nodes, as in a container.
env: []

zones:
  # Spreads the nodes over at least three zones.
  enabled: true
  # The pod label that becomes --zone. The default is topology.kubernetes.io/zone, which Kubernetes
  # copies from the machine since version 1.35.
  podLabel: ""

site:
  # Fixed when the release is installed.
  name: main
  # Peer addresses of the other site. With them, this release never creates a cluster.
  join: []
  # A node advertises POD.DOMAIN. The default is NAME-peer.NAMESPACE.svc, which resolves only
  # inside this Kubernetes cluster.
  domain: ""
  # Selects the data directory on each volume. Raise it only after a promotion.
  generation: 1
  # Stops the nodes and the relay, and keeps their volumes.
  stopped: false

# A Job that runs "holdfast cluster promote" on a stopped standby, and writes the next generation.
promotion:
  enabled: false
  # The pod whose volume is promoted. Never promote a second one: both would sell the same stock.
  ordinal: 0
  # For example [--dry-run] or [--ignore-reachable].
  args: []
  # Any image with sh and coreutils. It copies the SQLite file, and is not used with other databases.
  shellImage: busybox:1.37

# The chart creates no Secrets, so that none is stored in values or in Helm's history.
tls:
  # Has tls.crt and tls.key for all HTTP listeners, and the CA certificate under caKey.
  secretName: holdfast-tls
  caKey: ca.crt
peers:
  # With token, the Secret has join.token. With certificates, it has ca.crt, and node-ID.crt and
  # node-ID.key for each node. A change needs site.stopped, at both sites.
  authentication: token
  secretName: holdfast-peers
apiKeys:
  # Has keys.yaml.
  secretName: holdfast-keys
  # An admin key in that Secret, for commands in "kubectl exec". With "", the pods get none.
  adminKey: ops.key

database:
  # sqlite, none, postgres://USER@HOST/DATABASE or mysql://USER@HOST/DATABASE, without a password.
  sink: sqlite
  password: {secretName: "", key: password}
  # A private CA of the database server. sink then needs sslmode=verify-full, or tls=true for MySQL.
  ca: {secretName: "", key: ca.crt}

# The Service of the public listener.
service: {type: ClusterIP, annotations: {}}
# The headless Service that gives each pod its name.
peerService: {annotations: {}}

waitingRoom:
  # Needs a key with the role identity in keys.yaml.
  enabled: false
  # Where the built-in page posts an active ticket. Without it, there is no built-in page.
  checkoutUrl: ""
  service: {type: ClusterIP, annotations: {}}

relay:
  enabled: false
  url: ""
  # Has relay.key with the role read, and hook.secret for url.
  secretName: holdfast-relay
  # A private CA of the receiver, in that Secret.
  receiverCaKey: ""
  # Instead of url.
  kafka:
    # Each as host:port.
    brokers: []
    topic: holdfast.events
    tls: true
    # A private CA of the brokers, in that Secret.
    caKey: ""
    # Needs kafka.crt and kafka.key in that Secret.
    clientCertificate: false
    # plain, scram-sha-256 or scram-sha-512. Needs kafka.password in that Secret.
    sasl: ""
    user: ""
  # Further flags of "holdfast feed relay", for example [--types=order].
  args: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}

monitoring:
  # The alerts group by job, so both sites of a cluster need the same one.
  job: holdfast
  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
  labels: {}
  podMonitor:
    enabled: false
    interval: 15s
    # A key with the role view, in the Secret of apiKeys.
    apiKey: prometheus.key
  rules:
    enabled: false
    # Names of alerts to leave out.
    disabled: []
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

# Who may connect, besides the release's own pods. Each list has the form of "from" in a
# NetworkPolicy, but an empty list admits nobody. The waiting room is open to everyone.
networkPolicy:
  enabled: true
  clients: [{podSelector: {}}]
  admins: []
  monitoring: []
  otherSite: []

rollout:
  # The time in which a restarted node catches up, before the next one may stop.
  catchUpSeconds: 30
  # Only pods with at least this ordinal are updated.
  partition: 0
  # With OnDelete, a pod is updated only when you delete it.
  strategy: RollingUpdate
  drainSeconds: 20

# Fixed when the release is installed. Use block storage, because orders depend on fsync.
storage:
  className: ""
  # For wal-hard-bytes (10 GiB), snapshots, the change feed, the audit log and SQLite.
  size: 40Gi

# There is no CPU limit, because a throttled leader misses its heartbeats.
resources:
  requests: {cpu: "2", memory: 2Gi}
  limits: {memory: 2Gi}

# Switch this off only for a trial on one machine.
onePodPerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
