{{- $name := include "purlin.name" . -}}
{{- $host := printf "$(POD_NAME).%s" (include "purlin.domain" .) -}}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.security.enabled -}}
{{- $readsNode := eq .Values.rack.source "nodeLabel" -}}
{{- $drainSeconds := include "purlin.drainSeconds" . -}}
{{- $waitSeconds := include "purlin.waitSeconds" . -}}
{{- $hasHook := or $drainSeconds $waitSeconds -}}
{{- $hookSeconds := max (int $drainSeconds) (int $waitSeconds) -}}
{{- $strategy := include "purlin.existing" . | fromJson | dig "spec" "updateStrategy" dict -}}
{{- $wasHeld := or (eq (toString $strategy.type) "OnDelete") (dig "rollingUpdate" "partition" 0 $strategy) -}}
{{- $seeds := include "purlin.seeds" . | splitList "," -}}
{{- $founders := include "purlin.founders" . | int -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # After a full stop, pod 0 cannot become ready before another voter runs.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  {{- if include "purlin.heldPods" . }}
  # Kubernetes replaces none of the existing pods until {{ $name }}-hold lets it.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: {{ include "purlin.heldPods" . }} } }
  {{- else if and $wasHeld (lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-hold" $name)) }}
  # Client-side apply would keep the hold of an upgrade that has failed.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: {{- include "purlin.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "purlin.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ include "purlin.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ add .Values.terminationGracePeriodSeconds $hookSeconds }}
      {{- include "purlin.pod" . | nindent 6 }}
      {{- if .Values.requireSeparateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "purlin.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: {{ .Values.rack.label }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "purlin.selector" . | nindent 14 }}
      {{- if $readsNode }}
      initContainers:
        - name: rack
          image: {{ .Values.rack.image | quote }}
          securityContext: {{- include "purlin.containerSecurity" . | nindent 12 }}
          command:
            - sh
            - -ec
            - |
              read -r token </var/run/api/token || test -n "$token"
              curl --fail --silent --show-error --max-time 10 --retry 5 --cacert /var/run/api/ca.crt \
                --header "Authorization: Bearer $token" --output /etc/purlin/node.json \
                "https://kubernetes.default.svc/api/v1/nodes/$NODE_NAME"
              cp /etc/purlin-chart/purlin.toml /etc/purlin/purlin.toml
              sed -n 's|.*"{{ .Values.rack.label }}": *\("[^"]*"\).*|rack = \1|p' /etc/purlin/node.json |
                sed 1q >>/etc/purlin/purlin.toml
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          resources:
            requests: { cpu: 10m, memory: 16Mi }
          volumeMounts:
            - { name: api, mountPath: /var/run/api, readOnly: true }
            - { name: config, mountPath: /etc/purlin-chart, readOnly: true }
            - { name: config-with-rack, mountPath: /etc/purlin }
      {{- end }}
      containers:
        - name: purlin
          {{- include "purlin.image" . | nindent 10 }}
          args:
            - node
            - join
            - --or-start
            {{- if .Values.bootstrap }}
            - --or-init
            {{- end }}
            - --seed={{ slice $seeds 0 $founders | join "," }}
            - --data-dir=/var/lib/purlin/data
            {{- include "purlin.settings" . | nindent 12 }}
            - --rpc=0.0.0.0:9192
            - --advertise-rpc={{ $host }}:9192
            - --admin=0.0.0.0:9644
            - --log-format={{ .Values.logFormat }}
            {{- if .Values.security.enabled }}
            - --cluster-secret-file=/etc/purlin-secret/cluster-secret
            - --admin-password-file=/etc/purlin-secret/admin-password
            - --cert-name={{ include "purlin.certificateNames" . }}
            {{- end }}
          env:
            {{- include "purlin.variables" . | nindent 12 }}
            {{- if $hasHook }}
            - name: POD_WAIT_SECONDS
              value: {{ $waitSeconds | default $drainSeconds | quote }}
            {{- end }}
            {{- if lt $founders 3 }}
            # Pods that `kubectl scale` adds may hold the cluster when pod 0 loses its volume.
            - name: PURLIN_LATER_SEEDS
              value: {{ slice $seeds $founders | join "," | quote }}
            {{- end }}
            {{- if eq .Values.rack.source "podLabel" }}
            - name: PURLIN_RACK
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['{{ .Values.rack.label }}']" }
            {{- end }}
            {{- if .Values.security.enabled }}
            # Commands under `kubectl exec` log in as admin.
            - name: PURLIN_COMMAND_CONFIG
              value: /var/lib/purlin/data/admin.properties
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with (.Values.tieredStorage).existingSecret }}
          envFrom:
            - secretRef: { name: {{ . | quote }} }
          {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: rpc, containerPort: 9192 }
            - { name: admin, containerPort: 9644 }
            {{- if (.Values.schemaRegistry).enabled }}
            - { name: registry, containerPort: 8081 }
            {{- end }}
            {{- if (.Values.http).enabled }}
            - { name: http, containerPort: 8082 }
            {{- end }}
            {{- if .Values.external.enabled }}
            - { name: external, containerPort: {{ .Values.external.port }} }
            {{- end }}
          {{- if $hasHook }}
          # It returns at once, unless the pod is scaled away, or is updated while the cluster cannot spare it.
          lifecycle:
            preStop:
              exec:
                command:
                  - purlin
                  - node
                  - pre-stop
                  - --scale-url={{ include "purlin.scaleUrl" . }}
                  - --credentials=/var/run/api
                  - --log=/proc/1/fd/2
                  - --domain={{ include "purlin.domain" . }}
                  - --bootstrap={{ include "purlin.seeds" . | replace ":9192" ":9092" }}
                  {{- if not $drainSeconds }}
                  - --keep-node
                  {{- end }}
          {{- end }}
          # Liveness never depends on the quorum: a restart would not bring it back.
          startupProbe:
            httpGet: { path: /livez, port: admin, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 150
            terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
          livenessProbe:
            httpGet: { path: /livez, port: admin, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
          # Evictions and rolling updates count ready pods, so a pod is ready only with its replicas in sync.
          readinessProbe:
            httpGet: { path: "/readyz?in-sync", port: admin, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/purlin }
            - { name: {{ ternary "config-with-rack" "config" $readsNode }}, mountPath: /etc/purlin, readOnly: true }
            {{- if .Values.security.enabled }}
            - { name: secret, mountPath: /etc/purlin-secret, readOnly: true }
            {{- end }}
            {{- if $hasHook }}
            - { name: api, mountPath: /var/run/api, readOnly: true }
            {{- end }}
            {{- with include "purlin.userMounts" . | trim }}{{ . | nindent 12 }}{{ end }}
      volumes:
        {{- with include "purlin.userVolumes" . | trim }}{{ . | nindent 8 }}{{ end }}
        - name: config
          configMap: { name: {{ $name }} }
        {{- if .Values.security.enabled }}
        - name: secret
          # 288 is mode 0440.
          secret: { secretName: {{ include "purlin.secret" . | quote }}, defaultMode: 288 }
        {{- end }}
        {{- if $readsNode }}
        - name: config-with-rack
          emptyDir: {}
        {{- end }}
        {{- if or $readsNode $hasHook }}
        - name: api
          projected:
            sources:
              # It is renewed with a fifth of its time left, and not at all once the pod terminates.
              - serviceAccountToken: { path: token, expirationSeconds: {{ add 600 (mul 5 $hookSeconds) }} }
              - configMap: { name: kube-root-ca.crt }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
