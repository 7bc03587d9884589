{{/* Short enough for the suffixes that Kubernetes adds to pod names and revision labels. */}}
{{- define "purlin.name" -}}
{{- ternary .Release.Name (printf "%s-purlin" .Release.Name) (contains "purlin" .Release.Name) | trunc 48 | trimSuffix "-" -}}
{{- end -}}

{{- define "purlin.selector" -}}
app.kubernetes.io/name: purlin
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "purlin.labels" -}}
{{ include "purlin.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* The bootstrap Service. */}}
{{- define "purlin.service" -}}
{{ include "purlin.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The headless Service. Each pod is POD.<this>. */}}
{{- define "purlin.domain" -}}
{{ include "purlin.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Always three, so that scaling changes no pod's arguments. */}}
{{- define "purlin.seeds" -}}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ include "purlin.name" $ }}-{{ $ordinal }}.{{ include "purlin.domain" $ }}:9192
{{- end -}}
{{- end -}}

{{- define "purlin.secret" -}}
{{ .Values.security.existingSecret | default (include "purlin.name" .) }}
{{- end -}}

{{- define "purlin.certificateNames" -}}
{{- $name := include "purlin.name" . -}}
{{- $short := list $name (printf "%s.%s" $name .Release.Namespace) (printf "%s.%s.svc" $name .Release.Namespace) -}}
{{ concat $short (list (include "purlin.service" .) (include "purlin.domain" .)) .Values.security.certificateNames | join "," }}
{{- end -}}

{{/* JSON scalars are valid TOML, and keep 604800000 from becoming 6.048e+08. */}}
{{- define "purlin.config" -}}
# From the chart's `config` value.
{{- range $key, $value := .Values.config }}
{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- if (.Values.schemaRegistry).enabled }}
"purlin.schema.registry.listener" = "0.0.0.0:8081"
{{- end }}
{{- if (.Values.http).enabled }}
"purlin.http.listener" = "0.0.0.0:8082"
{{- end }}
{{- with (.Values.tieredStorage).url }}
{{- if hasKey $.Values.config "purlin.remote.url" }}{{ fail "set tieredStorage.url or purlin.remote.url in config, not both" }}{{ end }}
"purlin.remote.url" = {{ toJson . }}
{{- end }}
{{- if (.Values.tieredStorage).instanceCredentials }}
"purlin.remote.instance.credentials" = true
{{- end }}
{{- end -}}

{{- define "purlin.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}
