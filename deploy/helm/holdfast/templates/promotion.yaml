{{- define "holdfast.shell" -}}
image: {{ quote .Values.promotion.shellImage }}
{{ include "holdfast.restricted" . }}
workingDir: /var/lib/holdfast
resources: {{ toJson .Values.resources }}
volumeMounts:
  - {name: data, mountPath: /var/lib/holdfast}
{{- end }}

{{- if .Values.promotion.enabled }}
{{- $v := .Values }}
{{- $from := include "holdfast.dataDir" $v.site.generation }}
{{- $to := include "holdfast.dataDir" (add1 $v.site.generation) }}
{{- $staging := print (base $to) ".database" }}
{{- $copies := and (eq $v.database.sink "sqlite") (ne (include "holdfast.promotesTo" .) "") -}}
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
        {{- if $copies }}
        # The image pull and the copy come first, because they can be repeated and a promotion cannot.
        - name: copy-database
          {{- include "holdfast.shell" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              if [ -e {{ base $from }}.tar ]; then exit 0; fi # promote reports the repetition
              rm -rf {{ $staging }}
              mkdir {{ $staging }}
              cp {{ base $from }}/orders.db* {{ $staging }}/
              sync {{ $staging }}/* {{ $staging }}
        {{- end }}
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
        - name: move-database
          {{- include "holdfast.shell" . | nindent 10 }}
          command: [sh, -c, "mv {{ $staging }}/* {{ base $to }}/ && sync {{ base $to }} && rmdir {{ $staging }}"]
      {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ include "holdfast.name" . }}-{{ int $v.promotion.ordinal }}}
{{- end }}
