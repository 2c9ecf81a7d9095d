apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "" "node") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "holdfast.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: https, port: 8080, targetPort: https, appProtocol: https}
---
# A separate Service, so that a load balancer for clients does not expose the admin listener.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "-admin" "node") | nindent 2 }}
spec:
  selector:
    {{- include "holdfast.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: admin, port: 8081, targetPort: admin, appProtocol: https}
---
# The pods' own names. Readiness takes a quorum, so they must resolve before it.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "-peer" "node") | nindent 2 }}
  annotations: {{ toJson .Values.peerService.annotations }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "holdfast.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: https, port: 8080, targetPort: https, appProtocol: https}
    - {name: admin, port: 8081, targetPort: admin, appProtocol: https}
    - {name: peer, port: 8082, targetPort: peer}
{{- if .Values.waitingRoom.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "-waiting-room" "node") | nindent 2 }}
  annotations: {{ toJson .Values.waitingRoom.service.annotations }}
spec:
  type: {{ .Values.waitingRoom.service.type }}
  selector:
    {{- include "holdfast.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: waiting-room, port: 8083, targetPort: waiting-room, appProtocol: https}
{{- end }}
