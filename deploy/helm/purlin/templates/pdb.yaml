apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "purlin.name" . }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "purlin.selector" . | nindent 6 }}
