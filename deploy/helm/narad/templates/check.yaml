{{- /*
Before an install, an upgrade or a rollback changes anything, this pod checks the new configuration
with the new image. It also asks the running nodes whether they would accept the new secrets, and
whether a member would be left without its pod.
*/ -}}
{{- $name := include "narad.name" . -}}
{{- $secret := .Values.auth.existingSecret | default (printf "%s-check" $name) -}}
{{- $nodes := list -}}
{{- range until (int .Values.replicas) }}{{ $nodes = append $nodes (printf "%s-%d" $name .) }}{{ end -}}
{{- if not .Values.auth.existingSecret }}
# The release's own Secret is changed only after the hooks.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "narad.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- include "narad.secretData" . | nindent 2 }}
---
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check
  labels: {{- include "narad.toolLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- include "narad.files" . | nindent 4 }}
spec:
  {{- include "narad.pod" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 240 # for an image or a Secret that does not exist
  containers:
    - name: narad
      {{- include "narad.container" . | nindent 6 }}
      resources: {{ include "narad.toolResources" . }}
      args: [serve, --config, /etc/narad/narad.json, --check-cluster, {{ join "," $nodes | quote }}]
      env:
        - {name: NARAD_NODE_ID, value: {{ $name }}-0}
        {{- include "narad.env" (dict "root" . "secret" $secret) | nindent 8 }}
      volumeMounts: {{- include "narad.mounts" . | nindent 8 }}
  volumes: {{- include "narad.volumes" . | nindent 4 }}
