{{- /*
A pod that restores one of the backups on the claim's volume. Render it with
"helm template --show-only".
*/ -}}
{{- if (.Values.backup).restore -}}
{{- if .Release.IsUpgrade }}{{ fail "backup.restore is only for helm template" }}{{ end -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "narad.name" . }}-restore
  labels: {{- include "narad.toolLabels" . | nindent 4 }}
spec:
  {{- $args := list "restore" (printf "/backups/%s" .Values.backup.restore) }}
  {{- include "narad.backupPod" (list . $args) | nindent 2 }}
{{- end }}
