# values.schema.json describes every value and rejects unknown ones.

# The operator's image. Storage pods and routers use it too, unless a KvCluster sets its own.
image:
  repository: ghcr.io/ringkv/ringkv
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest such as sha256:0123..., which takes precedence over the tag.
  digest: ""
  # Pull policy for the operator's pod. If empty, the Kubernetes default applies.
  pullPolicy: ""
imagePullSecrets: []

# Number of operator pods. One is elected leader through a Lease, and the others stand by.
replicas: 1

# Namespaces in which to manage KvClusters. If empty, all namespaces are watched. Listed namespaces
# must already exist. The operator gets a Role in each, and no ClusterRole unless rbac.readNodes is
# set.
watchNamespaces: []

# How many clusters roll to the operator's image at a time after an upgrade. The others keep their
# image until it is their turn.
maxConcurrentUpgrades: 1

# Log filter, such as "info" or "info,operator=debug".
logLevel: info
# "text", or "json" for one object on each line.
logFormat: text

crds:
  # Installs the CRD. Uninstalling the release keeps the CRD and all clusters.
  enabled: true

admissionPolicy:
  # Allows only the operator, which moves the data first, to scale a cluster's StatefulSet, and keeps
  # an autoscaler from acting on its first samples after a pause.
  # Installing the policies requires permission to create cluster-scoped objects.
  enabled: true

rbac:
  create: true
  # Extends the built-in admin, edit and view ClusterRoles to KvClusters. Ignored if watchNamespaces
  # is set.
  aggregateRoles: true
  # If watchNamespaces is set, also grants read access to Nodes, PersistentVolumes,
  # VolumeAttachments, StorageClasses and pods in all namespaces, which the operator needs to repair
  # a cluster after losing a node, and to change its storage class. Without watchNamespaces, it
  # always has this access. Changing this value restarts the operator.
  readNodes: false

serviceAccount:
  create: true
  # Defaults to the name of the operator's Deployment.
  name: ""
  annotations: {}

resources:
  requests:
    cpu: 50m
    memory: 32Mi
  limits:
    memory: 256Mi

# Pod security context. If null, the operator runs as user and group 65532. Any map, even {},
# removes these IDs, as OpenShift requires, and is merged over runAsNonRoot and the default seccomp
# profile.
securityContext: null
# Merged over the defaults: no privilege escalation, no capabilities, read-only root file system.
containerSecurityContext: {}

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""

# The ServiceMonitor, the PodMonitor and the PrometheusRule require the Prometheus Operator.
# Scrapes the operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
# Scrapes the routers and storage pods of all clusters in the watched namespaces.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}
# Alerts. They need both monitors.
prometheusRule:
  enabled: false
  labels: {}
  # The page that alerts link to, with the alert's name in lower case as the anchor. Defaults to
  # docs/troubleshooting.md in ringkv's repository.
  runbookUrl: ""

# A ConfigMap with the dashboard, for Grafana's sidecar. The dashboard needs both monitors.
grafanaDashboard:
  enabled: false
  # Defaults to the release's namespace.
  namespace: ""
  # The labels that the sidecar looks for. If empty, grafana_dashboard: "1".
  labels: {}
  annotations: {}

nameOverride: ""
fullnameOverride: ""
