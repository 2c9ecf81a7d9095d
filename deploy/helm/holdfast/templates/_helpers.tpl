{{- define "holdfast.name" -}}
{{ .Release.Name }}{{ if not (contains "holdfast" .Release.Name) }}-holdfast{{ end }}
{{- end }}

{{- define "holdfast.domain" -}}
{{ .Values.site.domain | default (printf "%s-peer.%s.svc" (include "holdfast.name" .) .Release.Namespace) }}
{{- end }}

{{/* The hosts of the first three pods. They do not depend on replicas, so scaling restarts nothing. */}}
{{- define "holdfast.seeds" -}}
{{- range until 3 }}
- {{ include "holdfast.name" $ }}-{{ . }}.{{ include "holdfast.domain" $ }}
{{- end }}
{{- end }}

{{/* Not empty if this release may create a cluster. */}}
{{- define "holdfast.createsCluster" -}}
{{ if and (not .Values.site.join) (eq (int .Values.site.generation) 1) }}true{{ end }}
{{- end }}

{{/* Takes a generation. Numbers from a values file are floats, which print as 1e+06 without int. */}}
{{- define "holdfast.dataDir" -}}
/var/lib/holdfast/generation-{{ int . }}
{{- end }}

{{/* The IDs of the nodes by ordinal, separated by commas. */}}
{{- define "holdfast.nodeIds" -}}
{{- range until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" (include "holdfast.name" $) . }}
  {{- if . }},{{ end }}{{ get $.Values.nodeIds $pod | default $pod }}
{{- end }}
{{- end }}

{{/* The generation that a promotion writes. Empty without a promotion, and for a dry run. */}}
{{- define "holdfast.promotesTo" -}}
{{ if and .Values.promotion.enabled (not (has "--dry-run" .Values.promotion.args)) }}{{ add1 .Values.site.generation }}{{ end }}
{{- end }}

{{/*
What the installed release has recorded about its volumes, as JSON: the generation and nodeIds with
which the nodes last ran, and the ordinal of each promotion as promoted-GENERATION.
*/}}
{{- define "holdfast.history" -}}
{{ lookup "v1" "ConfigMap" .Release.Namespace (print (include "holdfast.name" .) "-nodes") | dig "data" "history.json" "{}" }}
{{- end }}

{{/* Takes the root context and a component. */}}
{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the root context, the suffix of the name, and a component. It ends with the labels. */}}
{{- define "holdfast.metadata" -}}
{{- $root := first . -}}
name: {{ include "holdfast.name" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "holdfast.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: holdfast-{{ $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The start of a pod template. Takes the root context and a component. It ends inside spec. */}}
{{- define "holdfast.pod" -}}
{{- $values := (first .).Values -}}
metadata:
  labels: {{ merge (include "holdfast.selector" . | fromYaml) $values.podLabels | toJson }}
  annotations: {{ toJson $values.podAnnotations }}
spec:
  serviceAccountName: {{ include "holdfast.name" (first .) }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{ toJson $values.podSecurityContext }}
  imagePullSecrets: {{ toJson $values.image.pullSecrets }}
  nodeSelector: {{ toJson $values.nodeSelector }}
  tolerations: {{ toJson $values.tolerations }}
  priorityClassName: {{ quote $values.priorityClassName }}
{{- end }}

{{- define "holdfast.restricted" -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "holdfast.container" -}}
{{- with .Values.image -}}
image: "{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
{{ include "holdfast.restricted" . }}
{{- end }}

{{/* Takes the root context and a size. */}}
{{- define "holdfast.claim" -}}
- metadata: {name: data}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with (first .).Values.storage.className }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ last . }}}
{{- end }}
