{{- if lt (int .Values.replicas) 3 }}
{{- fail "set replicas to 3 or more: a smaller cluster has no majority while a node restarts" }}
{{- end }}
{{- $name := include "narad.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "narad.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No node is ready without its peers, so an ordered start would wait forever for the first.
  podManagementPolicy: Parallel
  # A node is ready only once its replicated partitions have caught up. This is for the others.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "narad.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "narad.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- include "narad.files" . | nindent 8 }}
        # A node reads the cluster secret only at startup.
        checksum/secret: {{ include "narad.secretChecksum" . | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "narad.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.terminationGracePeriodSeconds .Values.stopWaitSeconds }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "narad.selector" . | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        {{- $pods := dict "labelSelector" (dict "matchLabels" (include "narad.selector" $ | fromYaml)) }}
        - {{ merge (deepCopy .) $pods | toJson }}
        {{- end }}
      containers:
        - name: narad
          {{- include "narad.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args: [serve, --config, /etc/narad/narad.json]
          env:
            - name: NARAD_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- include "narad.env" (dict "root" . "secret" (include "narad.secret" .)) | nindent 12 }}
          ports:
            - {name: http, containerPort: 7942}
            - {name: cluster, containerPort: 7943}
            {{- if .Values.sqs.enabled }}
            - {name: sqs, containerPort: 9324}
            {{- end }}
          # /healthz responds during recovery, so a long one needs no startup probe. It ignores the
          # quorum and the disk, which a restart would not bring back.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ include "narad.scheme" . | upper }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ include "narad.scheme" . | upper }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # Keep serving until the Service has stopped sending new connections here.
            preStop:
              sleep: {seconds: 5}
          volumeMounts:
            - {name: data, mountPath: /var/lib/narad}
            {{- include "narad.mounts" . | nindent 12 }}
      volumes: {{- include "narad.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
