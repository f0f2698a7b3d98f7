# For clients: the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "narad.name" . }}
  labels: {{- include "narad.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "narad.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7942, targetPort: http, appProtocol: {{ include "narad.scheme" . }}}
    {{- if .Values.sqs.enabled }}
    - {name: sqs, port: 9324, targetPort: sqs, appProtocol: {{ include "narad.scheme" . }}}
    {{- end }}
---
# For peers and Prometheus: one DNS name per node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "narad.name" . }}-headless
  labels: {{- include "narad.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "narad.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7942, targetPort: http, appProtocol: {{ include "narad.scheme" . }}}
    - {name: cluster, port: 7943, targetPort: cluster}
