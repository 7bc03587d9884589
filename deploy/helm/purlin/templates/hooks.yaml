{{- define "purlin.hook" -}}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
helm.sh/hook-output-log-policy: hook-failed
{{- end -}}

{{- define "purlin.hookPod" -}}
metadata:
  # Not the nodes' labels, which would add this pod to their Services and their disruption budget.
  labels:
    app.kubernetes.io/name: purlin-hook
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    apps.kubernetes.io/pod-index: "0"
    # A pod that matches its own affinity is scheduled also while there is no pod 0.
    statefulset.kubernetes.io/pod-name: {{ include "purlin.name" . }}-0
    {{- with omit (.Values.podLabels | default dict) "app.kubernetes.io/name" }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with (.Values.hooks).podAnnotations | default .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "purlin.pod" . | nindent 2 }}
{{- end -}}

{{- define "purlin.hookResources" -}}
resources:
  requests: { cpu: 50m, memory: 64Mi }
  limits: { cpu: 500m, memory: 256Mi }
{{- end -}}

{{/* A job that runs `purlin node` with .args, to remove nodes. It logs in with pod 0's volume if .hasVolume, or else with the Secret. */}}
{{- define "purlin.removal" -}}
{{- $name := include "purlin.name" .root }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .job }}
  labels: {{- include "purlin.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: "2"
    {{- include "purlin.hook" .root | nindent 4 }}
spec:
  backoffLimit: 1
  {{- if eq .job "rollback" }}
  # A job that Helm has given up must not start much later, and remove the pods of another revision.
  activeDeadlineSeconds: {{ dig "seconds" 1800 (.root.Values.scaleDown | default dict) | int | max 300 }}
  {{- end }}
  ttlSecondsAfterFinished: 600
  template:
    {{- include "purlin.hookPod" .root | nindent 4 }}
      containers:
        - name: remove
          {{- include "purlin.image" .root | nindent 10 }}
          {{- include "purlin.hookResources" .root | nindent 10 }}
          args:
            - node
            {{- toYaml .args | nindent 12 }}
            - --bootstrap={{ include "purlin.seeds" .root | replace ":9192" ":9092" }}
            - --connect-timeout=30
          {{- if .root.Values.security.enabled }}
            {{- $login := ternary "data" "secret" .hasVolume }}
            {{- $config := .root.Values.config | default dict }}
            {{- if .hasVolume }}
            - --command-config=/var/lib/purlin/data/admin.properties
            {{- else }}
            - -Xsecurity.protocol=SASL_SSL
            - -Xsasl.mechanism=SCRAM-SHA-256
            - -Xsasl.username=admin
            - -Xsasl.password=${file:/etc/purlin-secret/admin-password}
            {{- if .root.Values.security.tlsSecret }}
            - -Xssl.ca.location=/etc/purlin-tls/ca.crt
            {{- else if not (get $config "ssl.keystore.location") }}
            - --cluster-secret-file=/etc/purlin-secret/cluster-secret
            - --seed={{ include "purlin.seeds" .root }}
            {{- else if get $config "ssl.truststore.location" }}
            - {{ printf "-Xssl.ca.location=%s" (get $config "ssl.truststore.location") | quote }}
            {{- end }}
            {{- end }}
          volumeMounts:
            - { name: {{ $login }}, mountPath: {{ ternary "/var/lib/purlin" "/etc/purlin-secret" .hasVolume }}, readOnly: true }
            {{- /* They may have the CA of the listeners. */}}
            {{- with include "purlin.userMounts" .root | trim }}{{ . | nindent 12 }}{{ end }}
      volumes:
        {{- with include "purlin.userVolumes" .root | trim }}{{ . | nindent 8 }}{{ end }}
        - name: {{ $login }}
        {{- if not .hasVolume }}
          # The first sync may create it only after this job, which then has nothing to do.
          secret: { secretName: {{ include "purlin.secret" .root | quote }}, defaultMode: 288, optional: true }
        {{- else }}
          persistentVolumeClaim: { claimName: data-{{ $name }}-0 }
      # It logs in as commands in pod 0 do. Only a pod on the same machine can share that volume.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { statefulset.kubernetes.io/pod-name: {{ $name }}-0 }
        {{- end }}
          {{- end }}
{{- end -}}

{{- if dig "enabled" true (.Values.hooks | default dict) }}
{{- $name := include "purlin.name" . }}
# A setting that a node would refuse fails the upgrade, before any pod stops.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-check
  labels: {{- include "purlin.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,pre-upgrade
    helm.sh/hook-weight: "0"
    {{- include "purlin.hook" . | nindent 4 }}
data:
  purlin.toml: |
    {{- include "purlin.config" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  labels: {{- include "purlin.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,pre-upgrade
    helm.sh/hook-weight: "1"
    {{- include "purlin.hook" . | nindent 4 }}
spec:
  backoffLimit: 0
  # For tools that apply it as a plain Job, whose template cannot change.
  ttlSecondsAfterFinished: 600
  template:
    {{- include "purlin.hookPod" . | nindent 4 }}
      {{- /* A cloud identity belongs to the service account. One that comes with this upgrade cannot be checked. */}}
      {{- $hasAccount := lookup "v1" "ServiceAccount" .Release.Namespace $name }}
      {{- if $hasAccount }}
      serviceAccountName: {{ $name }}
      {{- end }}
      containers:
        - name: check
          {{- include "purlin.image" . | nindent 10 }}
          {{- include "purlin.hookResources" . | nindent 10 }}
          args:
            - config
            - check
            {{- include "purlin.settings" . | nindent 12 }}
            - --rpc=0.0.0.0:9192
            {{- if and (.Values.tieredStorage).url (or (.Values.serviceAccount).annotations (not $hasAccount)) }}
            - --set=purlin.remote.instance.credentials=true
            {{- end }}
            {{- if .Values.security.enabled }}
            - --secure
            {{- end }}
          env:
            {{- include "purlin.variables" . | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with (.Values.tieredStorage).existingSecret }}
          envFrom:
            - secretRef: { name: {{ . | quote }} }
          {{- end }}
          volumeMounts:
            - { name: config, mountPath: /etc/purlin, readOnly: true }
            {{- if .Values.security.enabled }}
            - { name: secret, mountPath: /etc/purlin-secret, readOnly: true }
            {{- end }}
            {{- with include "purlin.userMounts" . | trim }}{{ . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }}-check }
        {{- if .Values.security.enabled }}
        - name: secret
          secret: { secretName: {{ include "purlin.secret" . | quote }}, defaultMode: 288, optional: true }
        {{- end }}
        {{- with include "purlin.userVolumes" . | trim }}{{ . | nindent 8 }}{{ end }}
{{- /* No replicas means a pause, in which every node keeps its place. */}}
{{- $running := include "purlin.existing" . | fromJson | dig "spec" "replicas" 0 | int }}
{{- $wanted := int .Values.replicas }}
{{- if and (gt $wanted 0) (gt $running $wanted) }}
{{- $hosts := list }}
{{- range untilStep $wanted $running 1 }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $name . (include "purlin.domain" $)) }}
{{- end }}
{{- $args := list "remove" (printf "--host=%s" (join "," $hosts)) "--if-exists" }}
{{- include "purlin.removal" (dict "root" . "job" "scale-down" "hook" "pre-upgrade" "args" $args "hasVolume" true) }}
{{- end }}
{{- /* A rollback and Argo CD learn only at run time which pods go. A pod can drain by itself, but not without its external Service. */}}
{{- if and (gt $wanted 0) (or .Values.external.enabled (not (include "purlin.drainSeconds" .))) }}
{{- $args := list "pre-scale" (printf "--stateful-set=%s" $name) (printf "--replicas=%d" $wanted) (printf "--domain=%s" (include "purlin.domain" .)) "--port=9092" }}
{{- include "purlin.removal" (dict "root" . "job" "rollback" "hook" "pre-rollback" "args" $args "hasVolume" true) }}
{{- if eq $running 0 }}
{{- include "purlin.removal" (dict "root" . "job" "scale-down" "hook" "pre-upgrade" "args" $args "hasVolume" false) }}
{{- end }}
{{- end }}
{{- end }}
