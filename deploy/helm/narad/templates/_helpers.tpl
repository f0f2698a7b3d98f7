{{/* Node IDs derive from this name, so it must never change for a release. */}}
{{- define "narad.name" -}}
{{- $name := ternary .Release.Name (printf "%s-narad" .Release.Name) (contains "narad" .Release.Name) -}}
{{- if gt (len $name) 52 -}}
{{- fail "the release name is too long for a StatefulSet: use at most 46 characters" -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The DNS suffix of the pods. */}}
{{- define "narad.domain" -}}
{{ include "narad.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The first three pods bootstrap the cluster and the others join, so scaling restarts no pod. */}}
{{- define "narad.peers" -}}
{{- range $i := until 3 -}}
{{- $pod := printf "%s-%d" (include "narad.name" $) $i -}}
{{ if $i }},{{ end }}{{ $pod }}@{{ $pod }}.{{ include "narad.domain" $ }}:7943
{{- end -}}
{{- end -}}

{{- define "narad.secret" -}}
{{ .Values.auth.existingSecret | default (include "narad.name" .) }}
{{- end -}}

{{- define "narad.selector" -}}
app.kubernetes.io/name: narad
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "narad.labels" -}}
{{ include "narad.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* What a node's pod and the offline pod have in common. */}}
{{- define "narad.pod" -}}
automountServiceAccountToken: false
# Service links would define NARAD_* variables that are not settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "narad.container" -}}
name: narad
image: {{ required "set image: build deploy/Dockerfile and push it to your registry" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* A subdirectory, because the volume's root belongs to root and may hold lost+found. */}}
{{- define "narad.dataDir" -}}
/var/lib/narad/data
{{- end -}}

{{- define "narad.scheme" -}}
{{ if .Values.https.secret }}https{{ else }}http{{ end }}
{{- end }}
