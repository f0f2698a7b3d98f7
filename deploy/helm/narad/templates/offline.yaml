{{- /*
A pod that runs one command, such as "narad cluster restored", on the volume of a stopped node.
Render it with "helm template --show-only". It has no labels, so that no Service selects it.
*/ -}}
{{- if .Values.offline.args -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "narad.name" . }}-offline
spec:
  {{- include "narad.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - {{- include "narad.container" . | nindent 6 }}
      args: {{ toJson .Values.offline.args }}
      env:
        - {name: NARAD_DATA_DIR, value: {{ include "narad.dataDir" . }}}
      volumeMounts:
        - {name: data, mountPath: /var/lib/narad}
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-{{ include "narad.name" . }}-{{ .Values.offline.node }}
{{- end }}
