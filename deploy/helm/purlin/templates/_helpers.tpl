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

{{/* The first three pods, so that scaling beyond them changes no pod's arguments. */}}
{{- define "purlin.seeds" -}}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ include "purlin.name" $ }}-{{ $ordinal }}.{{ include "purlin.domain" $ }}:9192
{{- end -}}
{{- end -}}

{{/* How many of those pods a new cluster waits for: only the ones that the chart creates. */}}
{{- define "purlin.founders" -}}
{{ if and .Values.bootstrap (gt (int .Values.replicas) 0) }}{{ min 3 (int .Values.replicas) }}{{ else }}3{{ end }}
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
{{- if .Values.security.tlsSecret }}
{{- if not .Values.security.enabled }}{{ fail "security.tlsSecret needs security.enabled" }}{{ end }}
"ssl.keystore.location" = "/etc/purlin-tls/tls.crt"
"ssl.key.location" = "/etc/purlin-tls/tls.key"
"ssl.truststore.location" = "/etc/purlin-tls/ca.crt"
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

{{- define "purlin.isNodePort" -}}
{{ if and .Values.external.enabled (eq .Values.external.serviceType "NodePort") }}true{{ end }}
{{- end -}}

{{/* `helm upgrade --reuse-values` does not add the defaults of a newer chart. */}}
{{- define "purlin.firstNodePort" -}}
{{ .Values.external.firstNodePort | default 30090 | int }}
{{- end -}}

{{- define "purlin.externalAddress" -}}
{{- with .Values.external -}}
{{- if include "purlin.isNodePort" $ -}}
{{- if gt (int $.Values.replicas) 10 }}{{ fail "external.serviceType NodePort takes at most 10 replicas" }}{{ end -}}
{{- if semverCompare "<1.28.0-0" $.Capabilities.KubeVersion.Version }}{{ fail "external.serviceType NodePort needs Kubernetes 1.28" }}{{ end -}}
{{- /* A pod cannot add, so its ordinal becomes the port's last digit. */ -}}
{{ if .domain }}$(POD_NAME).{{ .domain }}{{ else }}$(HOST_IP){{ end }}:{{ div (include "purlin.firstNodePort" $) 10 }}$(POD_INDEX)
{{- else -}}
$(POD_NAME).{{ required "external.domain is required with external.enabled" .domain }}:{{ int .port }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The arguments that a node and the check of its settings share. */}}
{{- define "purlin.settings" -}}
{{- $protocol := ternary "SASL_SSL" "PLAINTEXT" .Values.security.enabled -}}
{{- $external := .Values.external -}}
- --config=/etc/purlin/purlin.toml
- --set=listeners=INTERNAL://0.0.0.0:9092{{ if $external.enabled }},EXTERNAL://0.0.0.0:{{ int $external.port }}{{ end }}
- --set=advertised.listeners=INTERNAL://$(POD_NAME).{{ include "purlin.domain" . }}:9092{{ if $external.enabled }},EXTERNAL://{{ include "purlin.externalAddress" . }}{{ end }}
- --set=listener.security.protocol.map=INTERNAL:{{ $protocol }},EXTERNAL:{{ $protocol }}
{{- end -}}

{{/* The variables that they share. */}}
{{- define "purlin.variables" -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: PURLIN_POD_UID
  valueFrom:
    fieldRef: { fieldPath: metadata.uid }
{{- if include "purlin.isNodePort" . }}
- name: HOST_IP
  valueFrom:
    fieldRef: { fieldPath: status.hostIP }
- name: POD_INDEX
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
{{- end }}
{{- with (.Values.tieredStorage).region }}
- { name: AWS_REGION, value: {{ . | quote }} }
{{- end }}
{{- with (.Values.tieredStorage).endpoint }}
- { name: AWS_ENDPOINT_URL, value: {{ . | quote }} }
{{- end }}
{{- end -}}

{{- define "purlin.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- include "purlin.containerSecurity" . | nindent 2 }}
{{- end -}}

{{/* What every pod of the chart has. */}}
{{- define "purlin.pod" -}}
{{- $runAs := .Values.runAs | default dict -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not $runAs.assigned }}
  runAsUser: {{ dig "user" 65532 $runAs | int }}
  runAsGroup: {{ dig "group" 65532 $runAs | int }}
  fsGroup: {{ dig "group" 65532 $runAs | int }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The volumes that settings may name. 288 is mode 0440. */}}
{{- define "purlin.userVolumes" -}}
{{- with .Values.security.tlsSecret }}
- name: tls
  secret: { secretName: {{ . | quote }}, defaultMode: 288 }
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "purlin.userMounts" -}}
{{- if .Values.security.tlsSecret }}
- { name: tls, mountPath: /etc/purlin-tls, readOnly: true }
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Seconds for which a pod that is scaled away may drain, or nothing. */}}
{{- define "purlin.drainSeconds" -}}
{{- $values := .Values.scaleDown | default dict -}}
{{- $drains := ternary $values.drain (eq .Values.rack.source "nodeLabel") (kindIs "bool" $values.drain) -}}
{{- if $drains }}{{ dig "seconds" 1800 $values | int }}{{ end -}}
{{- end -}}

{{/* Seconds for which a pod that a rolling update replaces may wait for the others, or nothing. */}}
{{- define "purlin.waitSeconds" -}}
{{- $values := .Values.rollingUpdate | default dict -}}
{{- if ne (toString $values.wait) "false" }}{{ dig "seconds" 3600 $values | int }}{{ end -}}
{{- end -}}

{{/* The StatefulSet before this upgrade, as JSON. It is read once, so that all templates decide alike while its pods come and go. */}}
{{- define "purlin.existing" -}}
{{- if not (hasKey . "existingSet") -}}
{{- $_ := set . "existingSet" (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "purlin.name" .) | toJson) -}}
{{- end -}}
{{ .existingSet }}
{{- end -}}

{{/* The number of existing pods if this upgrade holds their update, or nothing. Images of 0.1 lack the command that ends a hold. */}}
{{- define "purlin.heldPods" -}}
{{- $set := include "purlin.existing" . | fromJson -}}
{{- $count := dig "spec" "replicas" 0 $set | int -}}
{{- $lacksPod := lt (dig "status" "readyReplicas" 0 $set | int) $count -}}
{{- $hasCommand := not (regexMatch "^v?0\\.1\\.[0-4]($|[^0-9])" (.Values.image.tag | default "")) -}}
{{- if and (include "purlin.waitSeconds" .) (gt (min $count .Values.replicas) 1) $lacksPod $hasCommand }}{{ $count }}{{ end -}}
{{- end -}}

{{- define "purlin.scaleUrl" -}}
https://kubernetes.default.svc/apis/apps/v1/namespaces/{{ .Release.Namespace }}/statefulsets/{{ include "purlin.name" . }}/scale
{{- end -}}

{{/* The rule by which pods that are down are updated first. The spare names are for pods that `kubectl scale` adds. */}}
{{- define "purlin.podRule" -}}
- apiGroups: [""]
  resources: [pods]
  resourceNames:
    {{- range until (add .Values.replicas 10 | int) }}
    - {{ include "purlin.name" $ }}-{{ . }}
    {{- end }}
  verbs: [get, delete]
{{- end -}}
