{{- if not .Values.auth.existingSecret }}
{{- $help := "set auth.existingSecret, or both auth.adminPassword and auth.clusterSecret" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "narad.name" . }}
  labels: {{- include "narad.labels" . | nindent 4 }}
stringData:
  admin-password: {{ required $help .Values.auth.adminPassword | quote }}
  cluster-secret: {{ required $help .Values.auth.clusterSecret | quote }}
{{- end }}
