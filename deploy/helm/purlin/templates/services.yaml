{{- $name := include "purlin.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "purlin.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # No pod is ready without a quorum, so they must find each other before.
  publishNotReadyAddresses: true
  selector: {{- include "purlin.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: rpc, port: 9192 }
    - { name: admin, port: 9644 }
    {{- if (.Values.schemaRegistry).enabled }}
    - { name: registry, port: 8081 }
    {{- end }}
    {{- if (.Values.http).enabled }}
    - { name: http, port: 8082 }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
spec:
  selector: {{- include "purlin.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9644 }
    {{- if (.Values.schemaRegistry).enabled }}
    - { name: registry, port: 8081 }
    {{- end }}
    {{- if (.Values.http).enabled }}
    - { name: http, port: 8082 }
    {{- end }}
{{- if .Values.external.enabled }}
{{- range $ordinal := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $ordinal }}-external
  labels: {{- include "purlin.labels" $ | nindent 4 }}
  annotations:
    {{- with $.Values.external.domain }}
    external-dns.alpha.kubernetes.io/hostname: {{ $name }}-{{ $ordinal }}.{{ . }}
    {{- end }}
    {{- with $.Values.external.annotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  type: {{ $.Values.external.serviceType }}
  {{- if ne $.Values.external.serviceType "ClusterIP" }}
  {{- /* `helm upgrade --reuse-values` does not add the defaults of a newer chart. */}}
  externalTrafficPolicy: {{ $.Values.external.externalTrafficPolicy | default "Local" }}
  {{- end }}
  publishNotReadyAddresses: true
  selector: {{- include "purlin.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}
  ports:
    - name: kafka
      port: {{ $.Values.external.port }}
      {{- if include "purlin.isNodePort" $ }}
      nodePort: {{ add (include "purlin.firstNodePort" $) $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
