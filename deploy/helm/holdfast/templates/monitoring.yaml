{{- /* "make docs" copies the directory files from deploy/prometheus and deploy/grafana. */}}
{{- $m := .Values.monitoring }}
{{- if $m.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "holdfast.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{ omit (include "holdfast.selector" (list . "node") | fromYaml) "app.kubernetes.io/component" | toJson }}
  podMetricsEndpoints:
    - port: admin
      scheme: https
      interval: {{ $m.podMonitor.interval }}
      authorization:
        credentials: {name: {{ quote .Values.apiKeys.secretName }}, key: {{ quote $m.podMonitor.apiKey }}}
      tlsConfig:
        # Prometheus connects to IP addresses, and all pods have the same certificate.
        serverName: {{ include "holdfast.seeds" . | fromYamlArray | first }}
        ca:
          secret: {name: {{ quote .Values.tls.secretName }}, key: {{ quote .Values.tls.caKey }}}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $m.job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    {{- if .Values.relay.enabled }}
    - port: metrics
      scheme: http
      interval: {{ $m.podMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $m.job }}-relay}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    {{- end }}
{{- end }}
{{- if $m.rules.enabled }}
{{- $file := .Files.Get "files/alerts.yml" | replace `job="holdfast` (print `job="` $m.job) | fromYaml }}
{{- $unknown := $m.rules.disabled }}
{{- range $group := $file.groups }}
  {{- $kept := list }}
  {{- range $group.rules }}
    {{- $unknown = without $unknown .alert }}
    {{- if not (has .alert $m.rules.disabled) }}{{ $kept = append $kept . }}{{ end }}
  {{- end }}
  {{- $_ := set $group "rules" $kept }}
{{- end }}
{{- with $unknown }}
  {{- fail (printf "there is no alert %s: use the names of docs/operating/monitoring.md in monitoring.rules.disabled" (first .)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "holdfast.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- toYaml $file | nindent 2 }}
{{- end }}
{{- if $m.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "-dashboard" "monitoring") | nindent 2 }}
    {{- with $m.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  holdfast.json: {{ .Files.Get "files/holdfast.json" | replace `job=\"holdfast` (print `job=\"` $m.job) | quote }}
{{- end }}
