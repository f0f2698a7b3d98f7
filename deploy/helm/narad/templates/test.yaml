{{- /*
"helm test" sends a job through the Service, with three copies, and receives it. The image has no
shell, so each command has a container of its own.
*/ -}}
{{- $name := include "narad.name" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels: {{- include "narad.toolLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    narad/topics: "topics: {narad-helm-test: {replicas: 3}}"
spec:
  {{- include "narad.pod" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 240
  initContainers:
    - {{- include "narad.testStep" (list . "declare" "apply --file=/etc/narad/topics.yaml") | nindent 6 }}
    - {{- include "narad.testStep" (list . "send" "pub narad-helm-test hello") | nindent 6 }}
    - {{- include "narad.testStep" (list . "receive" "sub narad-helm-test --count=1") | nindent 6 }}
  containers:
    - {{- include "narad.testStep" (list . "clean-up" "topic rm narad-helm-test --force") | nindent 6 }}
  volumes:
    - name: topics
      downwardAPI:
        items: [{path: topics.yaml, fieldRef: {fieldPath: "metadata.annotations['narad/topics']"}}]
    {{- include "narad.clientVolumes" . | nindent 4 }}

{{- define "narad.testStep" -}}
{{- $step := index . 1 -}}
{{- $args := index . 2 -}}
{{- with first . -}}
{{ include "narad.container" . }}
name: {{ $step }}
resources: {{ include "narad.toolResources" . }}
args: {{ splitList " " $args | toJson }}
env: {{- include "narad.clientEnv" . | nindent 2 }}
volumeMounts:
  - {name: topics, mountPath: /etc/narad, readOnly: true}
  {{- include "narad.clientMounts" . | nindent 2 }}
{{- end -}}
{{- end -}}
