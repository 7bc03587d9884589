{{- if include "purlin.heldPods" . }}
{{- $set := include "purlin.name" . }}
{{- $name := printf "%s-hold" $set }}
# The nodes do not share this account, because it may change the StatefulSet.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $set }}]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  {{- include "purlin.podRule" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace | quote }}
---
# It has the pods that are down updated first, lets the rolling update begin once all are ready, and scales itself to zero.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "purlin.labels" . | nindent 4 }}
spec:
  replicas: 1
  # A rolling update would keep the old pod, since the new one is never ready.
  strategy: { type: Recreate }
  # Kubernetes takes this value for no deadline.
  progressDeadlineSeconds: 2147483647
  revisionHistoryLimit: 0
  {{- /* The labels of the jobs, whose network policies then apply. Those of the nodes would add the pod to their Services. */}}
  {{- $labels := dict "app.kubernetes.io/name" "purlin-hook" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "hold" }}
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $labels (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        helm-revision: {{ .Release.Revision | quote }}
        {{- with (.Values.hooks).podAnnotations | default .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 10
      # Nothing sets this condition, so `helm upgrade --wait` lasts until the hold has ended.
      readinessGates: [{ conditionType: HoldEnded }]
      {{- include "purlin.pod" . | nindent 6 }}
      containers:
        - name: hold
          {{- include "purlin.image" . | nindent 10 }}
          {{- include "purlin.hookResources" . | nindent 10 }}
          args:
            - node
            - hold
            - --stateful-set={{ $set }}
            - --scale-url={{ include "purlin.scaleUrl" . }}
            - --credentials=/var/run/secrets/kubernetes.io/serviceaccount
            - --deployment={{ $name }}
            - --revision={{ .Release.Revision }}
{{- end }}
