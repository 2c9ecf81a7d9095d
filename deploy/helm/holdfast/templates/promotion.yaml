{{- if .Values.promotion.enabled }}
{{- $v := .Values }}
{{- $from := include "holdfast.dataDir" $v.site.generation }}
{{- $to := include "holdfast.dataDir" (add1 $v.site.generation) }}
{{- $copies := and (eq $v.database.sink "sqlite") (not (has "--dry-run" $v.promotion.args)) -}}
# A Job cannot be changed, so each revision has its own. A repeated promotion fails without writing.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.metadata" (list . (print "-promote-" .Release.Revision) "promotion") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    {{- include "holdfast.pod" (list . "promotion") | nindent 4 }}
      restartPolicy: Never
      {{ ternary "initContainers" "containers" $copies }}:
        - name: promote
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - cluster
            - promote
            - {{ $from }}.tar
            - --from={{ $from }}
            - --data-dir={{ $to }}
            {{- range $v.promotion.args }}
            - {{ quote . }}
            {{- end }}
          resources: {{ toJson $v.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
      {{- if $copies }}
      containers:
        - name: copy-database
          image: {{ quote $v.promotion.shellImage }}
          {{- include "holdfast.restricted" . | nindent 10 }}
          workingDir: /var/lib/holdfast
          command: [sh, -c, "cp {{ base $from }}/orders.db* {{ base $to }}/ && sync {{ base $to }}/orders.db* {{ base $to }}"]
          resources: {{ toJson $v.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
      {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ include "holdfast.name" . }}-{{ $v.promotion.ordinal }}}
{{- end }}
