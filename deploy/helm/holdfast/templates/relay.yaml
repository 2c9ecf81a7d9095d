{{- if .Values.relay.enabled }}
{{- $relay := .Values.relay }}
{{- $kafka := $relay.kafka }}
{{- /* The flags that name a file, and the key of each file in the relay's Secret. */}}
{{- $files := dict "secret-file" "hook.secret" "receiver-ca" $relay.receiverCaKey }}
{{- if $kafka.brokers }}
  {{- $files = dict "kafka-ca" $kafka.caKey "kafka-password-file" (and $kafka.sasl "kafka.password") }}
  {{- if $kafka.clientCertificate }}
    {{- $files = merge $files (dict "kafka-cert" "kafka.crt" "kafka-key" "kafka.key") }}
  {{- end }}
{{- end }}
{{- $nodes := list }}
{{- range slice (include "holdfast.seeds" . | fromYamlArray) 0 (min 3 .Values.replicas) }}
  {{- $nodes = append $nodes (printf "https://%s:8081" .) }}
{{- end -}}
# A StatefulSet never runs two relays at once, which would deliver every event twice.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "-relay" "relay") | nindent 2 }}
spec:
  serviceName: {{ include "holdfast.name" . }}-relay
  replicas: {{ ternary 0 1 .Values.site.stopped }}
  # Lets an upgrade replace a relay that is not ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "holdfast.selector" (list . "relay") | nindent 6 }}
  volumeClaimTemplates:
    {{- include "holdfast.claim" (list . "1Gi") | nindent 4 }}
  template:
    {{- include "holdfast.pod" (list . "relay") | nindent 4 }}
      containers:
        - name: relay
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - feed
            - relay
            {{- if $kafka.brokers }}
            - {{ print "--kafka-brokers=" (join "," $kafka.brokers) | quote }}
            - --kafka-topic={{ $kafka.topic }}
            - --kafka-tls={{ $kafka.tls }}
            {{- with $kafka.sasl }}
            - --kafka-sasl={{ . }}
            - {{ print "--kafka-user=" $kafka.user | quote }}
            {{- end }}
            {{- else }}
            - {{ print "--url=" $relay.url | quote }}
            {{- end }}
            - --admin-addr={{ join "," $nodes }}
            - --ca=/run/holdfast/ca.crt
            - --api-key-file=/run/holdfast/relay.key
            {{- range $flag, $key := $files }}
            {{- if $key }}
            - --{{ $flag }}=/run/holdfast/{{ $flag }}
            {{- end }}
            {{- end }}
            - --state-file=/var/lib/holdfast/relay.state
            - --metrics-addr=0.0.0.0:8084
            - --output=json
            {{- range $relay.args }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 8084}
          readinessProbe:
            httpGet: {path: /metrics, port: metrics, scheme: HTTP}
            timeoutSeconds: 3
          resources: {{ toJson $relay.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: secrets, mountPath: /run/holdfast, readOnly: true}
      volumes:
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ quote .Values.tls.secretName }}
                  items: [{key: {{ quote .Values.tls.caKey }}, path: ca.crt}]
              - secret:
                  name: {{ quote $relay.secretName }}
                  items:
                    - {key: relay.key, path: relay.key}
                    {{- range $flag, $key := $files }}
                    {{- if $key }}
                    - {key: {{ quote $key }}, path: {{ $flag }}}
                    {{- end }}
                    {{- end }}
{{- end }}
