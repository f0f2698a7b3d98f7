{{- if .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "narad.name" . }}
  labels: {{- include "narad.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "narad.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 7942
        {{- if .Values.sqs.enabled }}
        - port: 9324
        {{- end }}
    - ports: [{port: 7943}]
      from:
        - podSelector:
            matchLabels: {{- include "narad.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "narad.toolSelector" . | nindent 14 }}
{{- end }}
