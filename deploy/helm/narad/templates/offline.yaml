{{- /*
A pod that runs one command, such as "narad cluster restored", in the place of a stopped node.
Render it with "helm template --show-only".
*/ -}}
{{- if .Values.offline.args -}}
{{- $node := printf "%s-%d" (include "narad.name" .) (int .Values.offline.node) -}}
{{- if .Release.IsUpgrade }}{{ fail "offline.args is only for helm template" }}{{ end -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "narad.name" . }}-offline
  labels: {{- include "narad.toolLabels" . | nindent 4 }}
  annotations: {{- include "narad.files" . | nindent 4 }}
spec:
  {{- include "narad.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: narad
      {{- include "narad.container" . | nindent 6 }}
      resources: {{ toJson .Values.resources }}
      {{- if .Values.offline.withoutLogin }}
      args: {{ concat .Values.offline.args (list "--config=/etc/narad/narad.json" "--addr=127.0.0.1:7942" "--sqs-addr=") | toJson }}
      readinessProbe:
        exec: {command: [narad, server, ready]}
        periodSeconds: 2
        timeoutSeconds: 10
      {{- else }}
      args: {{ toJson .Values.offline.args }}
      {{- end }}
      env:
        - {name: NARAD_NODE_ID, value: {{ $node }}}
        {{- include "narad.env" (dict "root" . "secret" (include "narad.secret" .)) | nindent 8 }}
        {{- if .Values.offline.withoutLogin }}
        - {name: NARAD_SECURITY_ENABLED, value: "false"}
        {{- end }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/narad}
        {{- include "narad.mounts" . | nindent 8 }}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $node }}}
    {{- include "narad.volumes" . | nindent 4 }}
{{- end }}
