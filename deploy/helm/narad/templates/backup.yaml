{{- /* A backup at fixed times, each in a new directory of the claim's volume. */ -}}
{{- if (.Values.backup).claim -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "narad.name" . | trunc 45 | trimSuffix "-" }}-backup
  labels: {{- include "narad.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{- include "narad.toolLabels" . | nindent 12 }}
        spec:
          {{- $args := list "backup" "/backups" (printf "--keep=%d" (int .Values.backup.keep)) }}
          {{- include "narad.backupPod" (list . $args) | nindent 10 }}
{{- end }}
