{{- if not .Values.auth.existingSecret }}
{{- $name := include "narad.name" . }}
{{- $data := include "narad.secretData" . | fromYaml }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- $hasVolumes := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- if and .Release.IsInstall $kept $hasVolumes (ne (toJson $kept) (toJson $data)) }}
{{- fail (printf "the volumes of an earlier release need the password and the secret in the Secret %s: set auth.existingSecret=%s, or delete the claims data-%s-N to start empty" $name $name $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "narad.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their access keys are encrypted with the cluster secret.
    helm.sh/resource-policy: keep
data: {{- include "narad.secretData" . | nindent 2 }}
{{- end }}
