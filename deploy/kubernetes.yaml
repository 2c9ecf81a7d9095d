# Three nodes on Kubernetes 1.30 or newer. Create the Secrets first: docs/operating-kubernetes.md.
#
#   kubectl apply -f deploy/kubernetes.yaml

# Routes client requests to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
  labels: {app: holdfast}
spec:
  selector: {app: holdfast}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
# Peer names such as holdfast-0.holdfast-peer. Readiness takes a quorum, so the names must resolve
# before it.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-peer
  labels: {app: holdfast}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: holdfast}
  ports:
    - {name: peer, port: 8082, targetPort: peer}
    - {name: admin, port: 8081, targetPort: admin}
---
# A shard needs two of its three replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: holdfast}
---
# Node id and certificate of each pod. Ids cannot be reused: assign a new id to a pod that lost its
# volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-nodes
data:
  holdfast-0.yaml: |
    node-id: holdfast-0
    peer-cert: /run/holdfast-peer/node-holdfast-0.crt
    peer-key: /run/holdfast-peer/node-holdfast-0.key
  holdfast-1.yaml: |
    node-id: holdfast-1
    peer-cert: /run/holdfast-peer/node-holdfast-1.crt
    peer-key: /run/holdfast-peer/node-holdfast-1.key
  holdfast-2.yaml: |
    node-id: holdfast-2
    peer-cert: /run/holdfast-peer/node-holdfast-2.crt
    peer-key: /run/holdfast-peer/node-holdfast-2.key
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
spec:
  serviceName: holdfast-peer
  replicas: 3
  # The nodes create the cluster together, so none waits for another to be ready.
  podManagementPolicy: Parallel
  # Time for the replicas of a restarted node to catch up before the next node stops.
  minReadySeconds: 30
  selector:
    matchLabels: {app: holdfast}
  template:
    metadata:
      labels: {app: holdfast}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: holdfast}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # More than preStop and --drain-timeout together.
      terminationGracePeriodSeconds: 60
      containers:
        - name: holdfast
          image: holdfast:0.1.0
          args:
            - serve
            - --config=/etc/holdfast/$(POD_NAME).yaml
            - --data-dir=/var/lib/holdfast
            - --http=0.0.0.0:8080
            - --admin=0.0.0.0:8081
            - --peer=0.0.0.0:8082
            - --advertise-http=$(POD_NAME).holdfast-peer:8080
            - --advertise-admin=$(POD_NAME).holdfast-peer:8081
            - --advertise-peer=$(POD_NAME).holdfast-peer:8082
            - --join=holdfast-0.holdfast-peer:8082,holdfast-1.holdfast-peer:8082,holdfast-2.holdfast-peer:8082
            # Allows for volume provisioning and image pulls.
            - --join-timeout=10m
            - --peer-ca=/run/holdfast-peer/ca.crt
            - --tls-cert=/run/holdfast/tls.crt
            - --tls-key=/run/holdfast/tls.key
            - --api-keys=/run/holdfast/keys.yaml
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # For commands in the container: kubectl exec holdfast-0 -- /holdfast cluster status
            - {name: HOLDFAST_ADDR, value: "https://localhost:8080"}
            - {name: HOLDFAST_ADMIN_ADDR, value: "https://localhost:8081"}
            - {name: HOLDFAST_CA, value: /run/holdfast/tls.crt}
            - {name: HOLDFAST_API_KEY_FILE, value: /run/holdfast/ops.key}
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
            - {name: peer, containerPort: 8082}
          # The admin listener has a separate connection limit, so load does not fail probes.
          startupProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 360
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Lets the Service remove this endpoint before the node drains.
            preStop: {sleep: {seconds: 5}}
          # No CPU limit: a throttled leader loses leadership.
          resources:
            requests: {cpu: "2", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: nodes, mountPath: /etc/holdfast, readOnly: true}
            - {name: keys, mountPath: /run/holdfast, readOnly: true}
            - {name: peer, mountPath: /run/holdfast-peer, readOnly: true}
      volumes:
        - name: nodes
          configMap: {name: holdfast-nodes}
        - name: keys
          secret: {secretName: holdfast, defaultMode: 0440}
        - name: peer
          secret: {secretName: holdfast-peer, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # --wal-hard-bytes (10 GiB), snapshots, the audit log and the database.
          requests: {storage: 40Gi}
