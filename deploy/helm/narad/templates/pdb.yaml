apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "narad.name" . }}
  labels: {{- include "narad.labels" . | nindent 4 }}
spec:
  # One at any size, because a stopped node's messages wait for its return. A node whose
  # replicated partitions are catching up is unready, and so counts as that one.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "narad.selector" . | nindent 6 }}
