# Settings are in a file, because one that is removed from the file loses its effect. A flag would be remembered.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "purlin.name" . }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
data:
  purlin.toml: |
    {{- include "purlin.config" . | nindent 4 }}
