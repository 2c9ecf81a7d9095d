{{- $name := include "holdfast.name" . }}
{{- $host := printf "$(POD_NAME).%s" (include "holdfast.domain" .) }}
{{- $selector := include "holdfast.selector" (list . "node") | fromYaml | toJson }}
{{- $v := .Values }}
{{- /* Secrets are files without subPath, because Kubernetes updates only those in a running pod. */}}
{{- $sink := $v.database.sink }}
{{- if $v.database.password.secretName }}
  {{- $sink = print $sink (contains "?" $sink | ternary "&" "?") "password_file=/run/holdfast/keys/database.password" }}
{{- end }}
{{- if $v.database.ca.secretName }}
  {{- $sink = print $sink "&sslrootcert=/run/holdfast/keys/database-ca.crt" }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "holdfast.metadata" (list . "" "node") | nindent 2 }}
---
# The settings that differ between pods. A change here restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "-nodes" "node") | nindent 2 }}
data:
  {{- $history := include "holdfast.history" . | fromJson }}
  {{- if not $v.site.stopped }}
    {{- $_ := set $history "generation" (int $v.site.generation) }}
    {{- $_ := set $history "nodeIds" (include "holdfast.nodeIds" . | splitList ",") }}
  {{- end }}
  {{- with include "holdfast.promotesTo" . }}
    {{- $_ := set $history (print "promoted-" .) (int $v.promotion.ordinal | toString) }}
  {{- end }}
  # For the checks of the next upgrade.
  history.json: {{ toJson $history | quote }}
  {{- range until (int $v.replicas) }}
  {{- $pod := printf "%s-%d" $name . }}
  {{- $id := get $v.nodeIds $pod | default $pod }}
  {{- /* Nodes create a cluster only if their lists are equal. Omitting the pod itself prevents that. */}}
  {{- $join := $v.site.join }}
  {{- range include "holdfast.seeds" $ | fromYamlArray }}
    {{- if or (include "holdfast.createsCluster" $) (not (hasPrefix (print $pod ".") .)) }}
      {{- $join = append $join (print . ":8082") }}
    {{- end }}
  {{- end }}
  {{ $pod }}.yaml: |
    node-id: {{ quote $id }}
    join: {{ join "," $join | quote }}
    {{- if eq $v.peers.authentication "certificates" }}
    peer-cert: /run/holdfast/peers/node-{{ $id }}.crt
    peer-key: /run/holdfast/peers/node-{{ $id }}.key
    {{- end }}
  {{- end }}
---
# A shard needs two of its three replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "holdfast.metadata" (list . "" "node") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
---
# All zones share one StatefulSet, because several would update at the same time.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "" "node") | nindent 2 }}
spec:
  serviceName: {{ $name }}-peer
  replicas: {{ ternary 0 (int $v.replicas) $v.site.stopped }}
  # Readiness takes a quorum, so no pod can wait for another to be ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int $v.rollout.catchUpSeconds }}
  updateStrategy:
    type: {{ $v.rollout.strategy }}
    {{- if eq $v.rollout.strategy "RollingUpdate" }}
    rollingUpdate: {partition: {{ int $v.rollout.partition }}}
    {{- end }}
  selector:
    matchLabels: {{ $selector }}
  volumeClaimTemplates:
    {{- include "holdfast.claim" (list . $v.storage.size) | nindent 4 }}
  template:
    {{- include "holdfast.pod" (list . "node") | nindent 4 }}
      {{- if $v.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $selector }}
      {{- end }}
      {{- if $v.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{ $selector }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add $v.rollout.drainSeconds 40 }}
      containers:
        - name: holdfast
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/holdfast/$(POD_NAME).yaml
            - --data-dir={{ include "holdfast.dataDir" $v.site.generation }}
            - --shards={{ int $v.shards }}
            - --site={{ $v.site.name }}
            {{- if $v.zones.enabled }}
            - --zone=$(POD_ZONE)
            {{- end }}
            - --http=0.0.0.0:8080
            - --admin=0.0.0.0:8081
            - --peer=0.0.0.0:8082
            - --advertise-http={{ $host }}:8080
            - --advertise-admin={{ $host }}:8081
            - --advertise-peer={{ $host }}:8082
            - --tls-cert=/run/holdfast/tls/tls.crt
            - --tls-key=/run/holdfast/tls/tls.key
            - --api-keys=/run/holdfast/keys/keys.yaml
            {{- if eq $v.peers.authentication "token" }}
            - --join-token-file=/run/holdfast/peers/join.token
            {{- else }}
            - --peer-ca=/run/holdfast/peers/ca.crt
            {{- end }}
            - {{ print "--sink=" $sink | quote }}
            - --drain-timeout={{ int $v.rollout.drainSeconds }}s
            {{- if $v.waitingRoom.enabled }}
            - --waiting-room=0.0.0.0:8083
            {{- with $v.waitingRoom.checkoutUrl }}
            - {{ print "--checkout-url=" . | quote }}
            {{- end }}
            {{- end }}
            {{- /* The join timeout allows for new volumes and image pulls. toJson avoids 1e+06. */}}
            {{- range $flag, $value := mergeOverwrite (dict "join-timeout" "10m" "log-format" "json") $v.settings }}
            {{- if not (kindIs "invalid" $value) }}
            - {{ printf "--%s=%s" $flag (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if $v.zones.enabled }}
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $v.zones.podLabel | default "topology.kubernetes.io/zone" }}']"}}
            {{- end }}
            # For commands in "kubectl exec".
            - {name: HOLDFAST_ADDR, value: "https://{{ $host }}:8080"}
            - {name: HOLDFAST_ADMIN_ADDR, value: "https://{{ $host }}:8081"}
            - {name: HOLDFAST_CA, value: /run/holdfast/tls/ca.crt}
            {{- if $v.apiKeys.adminKey }}
            - {name: HOLDFAST_API_KEY_FILE, value: /run/holdfast/keys/admin.key}
            {{- end }}
            {{- range $v.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: https, containerPort: 8080}
            - {name: admin, containerPort: 8081}
            - {name: peer, containerPort: 8082}
            {{- if $v.waitingRoom.enabled }}
            - {name: waiting-room, containerPort: 8083}
            {{- end }}
          # The admin listener has its own connection limit, so a rush does not fail the probes.
          # A start may take 30 minutes, because a restart would begin a long replay again.
          startupProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 360
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            # Evictions ignore minReadySeconds.
            initialDelaySeconds: {{ int $v.rollout.catchUpSeconds }}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Lets the Services remove this endpoint before the node drains.
            preStop: {sleep: {seconds: 5}}
          resources: {{ toJson $v.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp}
            - {name: nodes, mountPath: /etc/holdfast, readOnly: true}
            - {name: tls, mountPath: /run/holdfast/tls, readOnly: true}
            - {name: keys, mountPath: /run/holdfast/keys, readOnly: true}
            - {name: peers, mountPath: /run/holdfast/peers, readOnly: true}
      volumes:
        # For SQLite's temporary files.
        - name: tmp
          emptyDir: {}
        - name: nodes
          configMap: {name: {{ $name }}-nodes}
        - name: peers
          secret: {secretName: {{ quote $v.peers.secretName }}, defaultMode: 0440}
        - name: tls
          secret:
            secretName: {{ quote $v.tls.secretName }}
            defaultMode: 0440
            items:
              - {key: tls.crt, path: tls.crt}
              - {key: tls.key, path: tls.key}
              - {key: {{ quote $v.tls.caKey }}, path: ca.crt}
        - name: keys
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ quote $v.apiKeys.secretName }}
                  items:
                    - {key: keys.yaml, path: keys.yaml}
                    {{- with $v.apiKeys.adminKey }}
                    - {key: {{ quote . }}, path: admin.key}
                    {{- end }}
              {{- with $v.database.password.secretName }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: {{ quote $v.database.password.key }}, path: database.password}]
              {{- end }}
              {{- with $v.database.ca.secretName }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: {{ quote $v.database.ca.key }}, path: database-ca.crt}]
              {{- end }}
