apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "narad.name" . }}
  labels: {{- include "narad.labels" . | nindent 4 }}
data:
  narad.json: | {{- toPrettyJson .Values.config | nindent 4 }}
