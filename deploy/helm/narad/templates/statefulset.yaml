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
      labels: {{- include "narad.selector" . | nindent 8 }}
      annotations:
        # A node reads its configuration only at startup.
        checksum/config: {{ toJson .Values.config | sha256sum | quote }}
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
      containers:
        - {{- include "narad.container" . | nindent 10 }}
          args: [serve, --config, /etc/narad/narad.json]
          env:
            - name: NARAD_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: NARAD_DATA_DIR, value: {{ include "narad.dataDir" . }}}
            - {name: NARAD_HTTP_ADDR, value: ":7942"}
            - {name: NARAD_CLUSTER_ADDR, value: ":7943"}
            - name: NARAD_CLUSTER_ADVERTISE_ADDR
              value: $(NARAD_NODE_ID).{{ include "narad.domain" . }}:7943
            - name: NARAD_CLUSTER_PEERS
              value: {{ include "narad.peers" . }}
            # An update does not wait for unready pods that it has yet to replace, so the node does.
            - {name: NARAD_CLUSTER_STOP_WAIT, value: "{{ int .Values.stopWaitSeconds }}s"}
            - name: NARAD_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "narad.secret" . }}, key: admin-password}
            - name: NARAD_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: {{ include "narad.secret" . }}, key: cluster-secret}
            - name: NARAD_CLUSTER_SECRET_PREVIOUS
              valueFrom:
                secretKeyRef: {name: {{ include "narad.secret" . }}, key: cluster-secret-previous, optional: true}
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
            {{- with .Values.sqs.publicURL }}
            - {name: NARAD_SQS_PUBLIC_URL, value: {{ quote . }}}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            - {name: config, mountPath: /etc/narad, readOnly: true}
            {{- if .Values.clusterTLSSecret }}
            - {name: tls, mountPath: /etc/narad-tls, readOnly: true}
            {{- end }}
            {{- if .Values.https.secret }}
            - {name: https, mountPath: /etc/narad-https, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.clusterTLSSecret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.https.secret }}
        - name: https
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
