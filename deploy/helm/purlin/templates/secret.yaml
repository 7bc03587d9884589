{{- if and .Values.security.enabled (not .Values.security.existingSecret) }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "purlin.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "purlin.name" . }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and need the same secret.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- range $key := list "cluster-secret" "admin-password" }}
  {{ $key }}: {{ get $kept $key | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
{{- end }}
