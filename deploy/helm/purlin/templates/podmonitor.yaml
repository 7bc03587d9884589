{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "purlin.name" . }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "purlin.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ .Values.podMonitor.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
      {{- if .Values.security.enabled }}
      {{- $secret := required "podMonitor.secret is required with security: a Secret with username, password and ca.pem" .Values.podMonitor.secret }}
      scheme: https
      basicAuth:
        username: { name: {{ $secret | quote }}, key: username }
        password: { name: {{ $secret | quote }}, key: password }
      tlsConfig:
        serverName: {{ include "purlin.service" . }}
        ca:
          secret: { name: {{ $secret | quote }}, key: ca.pem }
      {{- end }}
{{- end }}
