# docs/reference/HELM.md explains these values.

# When you lower this, `helm upgrade` first moves the replicas off the pods that go. See scaleDown for other tools.
replicas: 3

# Build it with deploy/package or from deploy/Dockerfile, and push it to your registry.
image:
  repository: purlin
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Whether pod 0 may create a cluster when its volume is empty and a majority of the first three pods say that they have none.
# With false, not even the loss of two volumes creates a new cluster. Set that after the first start.
bootstrap: true

clusterDomain: cluster.local

# Broker settings under Kafka's names, such as `log.retention.ms: 604800000`. A change restarts the pods.
# Those that all nodes share, such as min.insync.replicas, become the cluster's defaults.
config: {}

# text or json.
logFormat: json

security:
  # TLS on every port, SCRAM logins and ACLs. Choose before the first start.
  enabled: true
  # A Secret with the keys cluster-secret and admin-password. Without one, the chart generates it.
  existingSecret: ""
  # More DNS names or addresses for the nodes' certificates.
  certificateNames: []
  # A Secret with tls.crt, tls.key and ca.crt. Clients then see that certificate instead of the built-in ones.
  tlsSecret: ""

rack:
  # Where a pod finds its zone:
  #   nodeLabel  an init container reads the label of the Kubernetes node; needs a ClusterRole
  #   podLabel   the pod's own label, on clusters that copy topology labels to pods
  #   none       no rack
  source: nodeLabel
  label: topology.kubernetes.io/zone
  # The init container's image. It needs sh, sed and curl.
  image: curlimages/curl:8.11.1

# A listener for clients outside Kubernetes, with one Service per pod.
external:
  enabled: false
  # Clients are told POD.DOMAIN:PORT. You create those DNS records.
  domain: ""
  port: 9094
  # LoadBalancer, NodePort or ClusterIP.
  serviceType: LoadBalancer
  # With NodePort, pod N has this port plus N. It ends in 0. Without a domain, clients are told the machine's address.
  firstNodePort: 30090
  # Local keeps the clients' addresses, for host ACLs, quotas and login throttling. Cluster replaces them with a node's.
  externalTrafficPolicy: Local
  annotations: {}

# The schema registry's REST API, on port 8081 of every pod and of the Services inside Kubernetes.
schemaRegistry:
  enabled: false

# Records and queues over HTTP, on port 8082 of every pod and of the Services inside Kubernetes.
http:
  enabled: false

storage:
  size: 100Gi
  # Empty for the default class.
  className: ""

# The object store of topics with remote.storage.enable=true.
tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Empty turns it off.
  url: ""
  # For S3. The endpoint is needed only for other stores than Amazon's.
  region: ""
  endpoint: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # Without keys, ask the metadata service of the pod or its machine.
  instanceCredentials: false

serviceAccount:
  # For a cloud identity, such as eks.amazonaws.com/role-arn.
  annotations: {}

# The pods' user and group. With `assigned`, the platform chooses them, as OpenShift does.
runAs:
  user: 65532
  group: 65532
  assigned: false

# Set limits.memory too: a node sizes its buffers for three quarters of that, or else of the whole machine.
resources:
  requests:
    cpu: "1"
    memory: 1Gi

# One pod per Kubernetes node. Turn this off on a test cluster with fewer nodes than replicas.
requireSeparateNodes: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Jobs that check the settings before an upgrade, and remove nodes before a scale-down or a rollback.
hooks:
  enabled: true
  # Those of the nodes, if this is empty. Add one that keeps a service mesh from adding a sidecar, with which a job never ends.
  podAnnotations: {}

scaleDown:
  # Whether a pod that is scaled away moves its replicas before it stops, whichever tool has scaled it.
  # It needs a Role, so without a value it is on only if rack.source is nodeLabel.
  drain:
  # How long that may take. This is added to terminationGracePeriodSeconds.
  seconds: 1800

rollingUpdate:
  # Whether the other pods keep serving while one is down, and that one is updated first. Turn it off if you may not create Roles.
  wait: true
  # How long a pod may wait once Kubernetes has deleted it. The larger of this and scaleDown.seconds is added to terminationGracePeriodSeconds.
  seconds: 3600

# Seconds for which a pod must be ready before it counts as available.
minReadySeconds: 30
terminationGracePeriodSeconds: 90

# For the Prometheus Operator.
podMonitor:
  enabled: false
  interval: 15s
  labels: {}
  # With security: a Secret with the keys username, password and ca.pem.
  secret: ""
