{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $own := omit (include "holdfast.selector" (list . "node") | fromYaml) "app.kubernetes.io/component" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list . "" "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $own }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8080}, {port: 8081}, {port: 8082}]
      from:
        - podSelector:
            matchLabels: {{ toJson $own }}
    {{- /* An empty "from" would admit everyone, so an empty list gets no rule. */}}
    {{- with $policy.clients }}
    - ports: [{port: 8080}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.admins }}
    - ports: [{port: 8081}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.monitoring }}
    - ports: [{port: 8081}, {port: 8084}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.otherSite }}
    - ports: [{port: 8081}, {port: 8082}]
      from: {{ toJson . }}
    {{- end }}
    {{- if .Values.waitingRoom.enabled }}
    - ports: [{port: 8083}]
    {{- end }}
{{- end }}
