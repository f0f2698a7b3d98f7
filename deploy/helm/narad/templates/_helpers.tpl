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

{{/* The labels of other pods that need the cluster port. No Service selects them. */}}
{{- define "narad.toolSelector" -}}
app.kubernetes.io/name: narad-tool
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "narad.toolLabels" -}}
{{ merge (include "narad.toolSelector" . | fromYaml) .Values.podLabels | toYaml }}
{{- end -}}

{{/* The keys of the Secret that the chart creates. */}}
{{- define "narad.secretData" -}}
{{- $help := "set auth.existingSecret, or both auth.adminPassword and auth.clusterSecret" -}}
admin-password: {{ required $help .Values.auth.adminPassword | b64enc | quote }}
cluster-secret: {{ required $help .Values.auth.clusterSecret | b64enc | quote }}
{{- with .Values.auth.clusterSecretPrevious }}
cluster-secret-previous: {{ b64enc . | quote }}
{{- end }}
{{- end -}}

{{/* It changes with the cluster secrets. "helm template" cannot see those of an existing Secret. */}}
{{- define "narad.secretChecksum" -}}
{{- $data := dict -}}
{{- if .Values.auth.existingSecret -}}
{{- $data = (lookup "v1" "Secret" .Release.Namespace .Values.auth.existingSecret).data | default dict -}}
{{- else -}}
{{- $data = include "narad.secretData" . | fromYaml -}}
{{- end -}}
{{ list (include "narad.domain" .) (get $data "cluster-secret") (get $data "cluster-secret-previous") | toJson | sha256sum }}
{{- end -}}

{{/* What all pods of the chart have in common. */}}
{{- define "narad.pod" -}}
automountServiceAccountToken: false
# Service links would define NARAD_* variables that are not settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "narad.container" -}}
image: {{ required "set image: build deploy/Dockerfile and push it to your registry" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The resources of a pod that runs one command, and must fit in beside the nodes. */}}
{{- define "narad.toolResources" -}}
{requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 256Mi}}
{{- end -}}

{{/*
A node's files are annotations of its pod, so that each pod keeps those of its revision. A ConfigMap
would give a bad file to the old pods too, and none of them could restart.
*/}}
{{- define "narad.files" -}}
narad/config: {{ toPrettyJson .Values.config | quote }}
{{- with .Values.topics }}
narad/topics: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "narad.volumes" -}}
- {name: tmp, emptyDir: {}} # for exports and imports
- name: config
  downwardAPI:
    items:
      - {path: narad.json, fieldRef: {fieldPath: "metadata.annotations['narad/config']"}}
      {{- if .Values.topics }}
      - {path: topics.yaml, fieldRef: {fieldPath: "metadata.annotations['narad/topics']"}}
      {{- end }}
{{- with .Values.clusterTLSSecret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- with .Values.https.secret }}
- name: https
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "narad.mounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: config, mountPath: /etc/narad, readOnly: true}
{{- if .Values.clusterTLSSecret }}
- {name: tls, mountPath: /etc/narad-tls, readOnly: true}
{{- end }}
{{- if .Values.https.secret }}
- {name: https, mountPath: /etc/narad-https, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The admin's login for the command line, given the name of the Secret. */}}
{{- define "narad.login" -}}
- {name: NARAD_USER, value: admin}
- name: NARAD_PASS
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: admin-password}
{{- end -}}

{{/* The environment with which the command line in another pod reaches the Service. */}}
{{- define "narad.clientEnv" -}}
- {name: NARAD_ADDR, value: "{{ include "narad.scheme" . }}://{{ include "narad.name" . }}:7942"}
{{ include "narad.login" (include "narad.secret" .) }}
{{- if and .Values.https.secret .Values.https.caKey }}
- {name: NARAD_CACERT, value: /etc/narad-https/ca.crt}
{{- end }}
{{- end -}}

{{/* Such a pod gets only the authority, and not the nodes' key. */}}
{{- define "narad.clientVolumes" -}}
{{- if and .Values.https.secret .Values.https.caKey -}}
- name: https
  secret:
    secretName: {{ quote .Values.https.secret }}
    items: [{key: {{ quote .Values.https.caKey }}, path: ca.crt}]
{{- end -}}
{{- end -}}

{{- define "narad.clientMounts" -}}
{{- if and .Values.https.secret .Values.https.caKey -}}
- {name: https, mountPath: /etc/narad-https, readOnly: true}
{{- end -}}
{{- end -}}

{{/* The spec of a pod that runs one command on the backups, given the root and the arguments. */}}
{{- define "narad.backupPod" -}}
{{- $args := index . 1 -}}
{{- with first . -}}
{{ include "narad.pod" . }}
restartPolicy: Never
containers:
  - name: narad
    {{- include "narad.container" . | nindent 4 }}
    resources: {{ include "narad.toolResources" . }}
    args: {{ toJson $args }}
    env: {{- include "narad.clientEnv" . | nindent 6 }}
    volumeMounts:
      - {name: backups, mountPath: /backups}
      {{- include "narad.clientMounts" . | nindent 6 }}
volumes:
  - name: backups
    persistentVolumeClaim: {claimName: {{ required "set backup.claim" .Values.backup.claim | quote }}}
  {{- include "narad.clientVolumes" . | nindent 2 }}
{{- end -}}
{{- end -}}

{{/* A node's environment after NARAD_NODE_ID, given the chart's root and the name of the Secret. */}}
{{- define "narad.env" -}}
{{- $secret := .secret -}}
{{- with .root -}}
- {name: NARAD_DATA_DIR, value: {{ include "narad.dataDir" . }}}
- {name: NARAD_HTTP_ADDR, value: ":7942"}
- {name: NARAD_CLUSTER_ADDR, value: ":7943"}
- name: NARAD_CLUSTER_ADVERTISE_ADDR
  value: $(NARAD_NODE_ID).{{ include "narad.domain" . }}:7943
- name: NARAD_CLUSTER_PEERS
  value: {{ include "narad.peers" . }}
# An update does not wait for unready pods that it has yet to replace, so the node does.
- {name: NARAD_CLUSTER_STOP_WAIT, value: "{{ int .Values.stopWaitSeconds }}s"}
# The kubelet never starts a pod without its volume, so an empty one is new.
- {name: NARAD_CLUSTER_AUTO_REPLACE, value: "true"}
- name: NARAD_ADMIN_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ quote $secret }}, key: admin-password}
- name: NARAD_CLUSTER_SECRET
  valueFrom:
    secretKeyRef: {name: {{ quote $secret }}, key: cluster-secret}
- name: NARAD_CLUSTER_SECRET_PREVIOUS
  valueFrom:
    secretKeyRef: {name: {{ quote $secret }}, key: cluster-secret-previous, optional: true}
{{- if .Values.topics }}
- {name: NARAD_TOPIC_FILE, value: /etc/narad/topics.yaml}
{{- end }}
# This logs in the command line that "kubectl exec" runs.
{{- include "narad.login" $secret | nindent 0 }}
- {name: NARAD_CONFIG_DIR, value: /tmp/narad}
{{- if .Values.clusterTLSSecret }}
- {name: NARAD_CLUSTER_TLS_CERT_FILE, value: /etc/narad-tls/tls.crt}
- {name: NARAD_CLUSTER_TLS_KEY_FILE, value: /etc/narad-tls/tls.key}
- {name: NARAD_CLUSTER_TLS_CA_FILE, value: /etc/narad-tls/ca.crt}
{{- if .Values.clusterTLSOptional }}
- {name: NARAD_CLUSTER_TLS_OPTIONAL, value: {{ quote .Values.clusterTLSOptional }}}
{{- end }}
{{- end }}
{{- if .Values.https.secret }}
- {name: NARAD_HTTP_TLS_CERT_FILE, value: /etc/narad-https/tls.crt}
- {name: NARAD_HTTP_TLS_KEY_FILE, value: /etc/narad-https/tls.key}
- {name: NARAD_ADDR, value: "https://{{ .Values.https.cliHost }}:7942"}
{{- with .Values.https.caKey }}
- {name: NARAD_CACERT, value: "/etc/narad-https/{{ . }}"}
{{- end }}
{{- end }}
{{- if .Values.sqs.enabled }}
- {name: NARAD_SQS_ADDR, value: ":9324"}
- {name: NARAD_SQS_REPLICAS, value: {{ quote .Values.sqs.queueReplicas }}}
{{- if .Values.sqs.encryptedVolumes }}
- {name: NARAD_SQS_ENCRYPTED_VOLUMES, value: "true"}
{{- end }}
{{- with .Values.sqs.publicURL }}
- {name: NARAD_SQS_PUBLIC_URL, value: {{ quote . }}}
{{- end }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* A subdirectory, because the volume's root belongs to root and may hold lost+found. */}}
{{- define "narad.dataDir" -}}
/var/lib/narad/data
{{- end -}}

{{- define "narad.scheme" -}}
{{ if .Values.https.secret }}https{{ else }}http{{ end }}
{{- end }}
