# values.schema.json describes every value and rejects unknown ones. Null, empty and missing values
# are omitted from the KvCluster, so the CRD's defaults apply.

# Name of the KvCluster and of its client Service. Defaults to the release name.
fullnameOverride: ""
labels: {}
annotations: {}

# Number of storage pods, each of which leads one shard. If null, the cluster starts with 3 and
# `helm upgrade` leaves the number to `kubectl scale` or an autoscaler. Set it only if you scale
# exclusively through Helm.
replicas: null

# Replication factor: 1, or 3 to survive the loss of a node or volume. If null, it is 3 with at least
# three storage pods and volumes of 1Gi, and otherwise 1.
copies: null
# How long a storage pod may be unreachable before its replicas are rebuilt on other pods. Applies
# only with 3 replicas per shard. Defaults to 600.
replaceAfterSeconds: null

# Creates a HorizontalPodAutoscaler for the KvCluster. If enabled, `replicas` is ignored. The
# autoscaler is paused while data moves, and for rebalance.autoscalerPauseSeconds afterwards.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  # Utilization targets require node.resources.requests and the Kubernetes Metrics Server.
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
  # Every change moves data, so scale up in small steps and wait before scaling down.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 60
      policies:
        - type: Pods
          value: 2
          periodSeconds: 120
    scaleDown:
      stabilizationWindowSeconds: 900
      policies:
        - type: Pods
          value: 1
          periodSeconds: 300

# The number of tokens per shard and their placement on the hash ring. Both are immutable.
virtualNodes: null
placement: null

# "0.5" keeps the formats of release 0.5.0, so that you can roll back, and "0.6" finalizes an upgrade
# at once. With null, an upgrade is finalized after seven days of healthy running. A cluster below
# version 0.5 keeps its image until this is "0.5" or later.
clusterVersion: null

# Has no effect. Every cluster that serves clients has hash tags.
hashTags: null

# Databases whose keys all stay on one shard, such as [2] for a busy queue. A database is added or
# removed only once it is empty. With null, the cluster keeps its colocated databases.
colocatedDatabases: null

eviction:
  # The databases that evict keys, such as [{database: 1, policy: allkeys-lru}]. The policies are
  # those of Redis. All other databases keep their keys.
  databases: []
  # Size of each shard's data that eviction keeps it below, such as 10Gi. With null, about half of the
  # space that the shard can use.
  maxBytes: null

# Limits that keep one application from crowding out the others.
limits:
  # Maximum number of connections to each router, for each user who is not an admin.
  maxUserClients: null
  # The users who have a limit of their own, such as [{user: shop, maxClients: 500}].
  users: []
  # The databases whose size in the whole cluster is limited, such as
  # [{database: 1, maxBytes: 10Gi}].
  databases: []

# Always acknowledges a write after its fsync. EverySec does not wait, and fsyncs once per second.
durability: null

# Maximum size of a value, such as 32Mi. With null, it is between 16 and 64 MiB, as memory allows.
maxValueBytes: null

networkPolicy:
  # With false, the operator creates no NetworkPolicies, and your own must protect the storage pods.
  enabled: null
  # Who may connect to the routers, such as [{podSelector: {matchLabels: {app: shop}}}]. With null,
  # the namespace's own policies decide. An empty list admits only those that they admit. If they
  # deny ingress, `helm test` needs a list.
  clients: null
  # Who may scrape the pods. With null, the namespace's own policies decide, and `clients` may
  # scrape the routers.
  monitoring: null

storage:
  # Minimum size of each volume. Lowering it leaves the volumes as they are.
  size: 10Gi
  # If set, the volumes grow by themselves before they are full, up to this size.
  maxSize: ""
  # Name of the StorageClass. If empty, the default class is used. It can be changed only with 3
  # replicas per shard, and the operator then replaces the volumes one at a time.
  class: ""
  # For the PVCs, including those that exist.
  labels: {}
  annotations: {}

# What happens to PVCs that are no longer needed: Retain or Delete.
pvcRetentionPolicy:
  # Applies to the PVC of a shard that has left the ring, after its data has moved.
  whenScaled: Delete
  # Applies to all PVCs when the cluster is deleted, which includes uninstalling the release.
  whenDeleted: Retain
  # With 3 replicas per shard, applies to a volume that has been unreachable for
  # replaceAfterSeconds, that pins two replicas of a shard to one node, or that has an earlier
  # storage class. Defaults to Delete.
  whenReplaced: null

# Image for storage pods and routers. Defaults to the operator's own image.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# Settings for the storage pods.
node:
  # Size of the read cache, such as 256Mi. Defaults to at most a quarter of the shard's share
  # of the memory limit, or to 32 MiB without a limit.
  cacheBytes: null
  # Maximum number of concurrent connections, mostly from routers. Defaults to 10000.
  maxClients: null
  # CPU time after which a script or transaction is aborted. Defaults to 5000.
  maxScriptMilliseconds: null
  # A leader that is silent for 1.25 times this lease is replaced. 200 to 800; defaults to 400.
  leaseMilliseconds: null
  # With false, every command waits for a quorum, which is safe even if a node's clock can stop.
  leases: null
  resources: {}
  affinity: {}
  # If null, pods are spread across nodes and zones when possible.
  topologySpreadConstraints: null
  tolerations: []
  nodeSelector: {}
  priorityClassName: ""
  labels: {}
  annotations: {}
  # Pod security context. If null, pods run as user and group 65532. Any map, even {}, removes these
  # IDs, as OpenShift requires, and is merged over runAsNonRoot and the default seccomp profile.
  securityContext: null
  # Merged over the defaults: no privilege escalation, no capabilities, read-only root file system.
  containerSecurityContext: {}
  env: []
  # The names data, internal, auth, internal-tls, router-tls and router-users are reserved.
  volumes: []
  volumeMounts: []

# Settings for the routers, which clients connect to.
router:
  replicas: 2
  # Creates a HorizontalPodAutoscaler for the routers. `replicas` is then only their initial number.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    metrics:
      - type: Resource
        resource:
          name: cpu
          target:
            type: Utilization
            averageUtilization: 70
    # Removing a router disconnects its clients.
    behavior:
      scaleDown:
        stabilizationWindowSeconds: 900
  # Leaves the number of routers to an autoscaler of your own.
  autoscaled: false
  # Number of worker threads per router. Defaults to one for each CPU of its limit, or of its node if
  # it has no limit.
  threads: null
  # Maximum number of concurrent Redis clients per router. Defaults to 10000.
  maxClients: null
  # Memory limit per router for pending commands and unread replies, such as 1Gi. Defaults to half of
  # the router's memory limit, up to 1 GiB.
  maxClientsBytes: null
  # Who gets answers to CLUSTER and SENTINEL: auto, cluster or "off" (in quotes). Defaults to auto.
  discovery: null
  # Every other field of spec.router can be set here too, such as `pipelineOrder: per-key`. See
  # docs/reference/kvcluster.md, or run `kubectl explain kvcluster.spec.router`.
  service:
    type: ClusterIP
    labels: {}
    annotations: {}
    # With false, the HTTP port moves to the ClusterIP Service <name>-router.
    publishHttp: null
    trafficDistribution: ""
    # For the types NodePort and LoadBalancer, which need `tls`.
    nodePort: null
    httpNodePort: null
    externalTrafficPolicy: null
    # For the type LoadBalancer.
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    loadBalancerIP: ""
    allocateLoadBalancerNodePorts: null
  resources: {}
  affinity: {}
  topologySpreadConstraints: null
  tolerations: []
  nodeSelector: {}
  priorityClassName: ""
  labels: {}
  annotations: {}
  # Both security contexts also apply to the `helm test` pod.
  securityContext: null
  containerSecurityContext: {}
  env: []
  volumes: []
  volumeMounts: []

auth:
  # Clients need a password unless this is false, which lets anyone in. A cluster below version 0.6
  # must say true or false, because release 0.5.0 reads null as false.
  enabled: null
  # Name of a Secret with the key `password`. If empty, the operator generates <name>-auth.
  existingSecret: ""
  # Name of a Secret with the key `users`, which has a line `NAME ROLE PASSWORD [PASSWORD]` for each
  # user. The roles are read, write and admin. The first two can be confined to databases, as in
  # `write:1,2`. The operator adds its own admin, ringkv-operator.
  usersSecret: ""
  # Unless this is true, an upgrade fails if it opens the cluster, or omits values that name a Secret.
  allowRemoval: false
  # Labels and annotations for the Secret <name>-user-<user> that each user gets, such as
  # [{user: shop, annotations: {example.com/copy-to: shop}}].
  connectionSecrets: []

# TLS on every connection. If null, there is none. Any map, even {}, turns it on, and the operator
# issues and renews the certificates that you do not supply. On an existing cluster, first set
# clients.allowPlaintext to true, both to turn TLS on and to turn it off.
tls: null
# tls:
#   # Lifetime of the certificates that the operator issues.
#   validityDays: 365
#   clients:
#     # Name of a Secret with the routers' tls.crt and tls.key, and optionally ca.crt.
#     secretName: my-certificate
#     # Names that clients connect to, besides those of the Service.
#     dnsNames: [kv.example.com]
#     # Also serves clients that do not use TLS.
#     allowPlaintext: false
#     # Name of a Secret with the key `ca.crt`. Clients then need a certificate from that CA.
#     clientCaSecret: callers
#   internal:
#     # Name of a Secret with tls.crt, tls.key and ca.crt for <name>.<namespace>.ringkv.internal.
#     secretName: my-internal-certificate

rebalance:
  maxBytesPerSecond: null
  parallelHandoffs: null
  # Any map, even {}, balances the shards whenever one is much larger or busier than the mean. The
  # defaults are {thresholdPercent: 125, cooldownSeconds: 600}.
  auto: null
  # How long an autoscaler stays paused after data has moved. Defaults to 120 with
  # autoscaling.enabled, and otherwise to no pause at all.
  autoscalerPauseSeconds: null
  # How long it must then measure before it may add or remove shards. With autoscaling.enabled, these
  # default to the stabilization windows in autoscaling.behavior.
  autoscalerUpWindowSeconds: null
  autoscalerDownWindowSeconds: null

# Backups. To enable them, set location, schedule or continuous, and either credentialsSecret,
# serviceAccountName or volumeClaim.
backup:
  # s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or a directory on volumeClaim.
  location: ""
  # In cron format, such as "0 3 * * *". The time zone defaults to Etc/UTC.
  schedule: ""
  timeZone: ""
  # Suspends the schedule, and the backup that follows a change of the storage or the key.
  suspend: false
  # Also archive every write, so that any moment can be restored. suspend does not stop this.
  continuous: false
  # Seconds between restore points, from 2 to 20. Defaults to 5.
  intervalSeconds: null
  # A backup is deleted once neither value keeps it. If both are null, all backups are kept.
  keepLast: null
  keepDays: null
  # How long to keep the last backup before more than half of the data disappeared. Defaults to 14.
  holdDays: null
  # How long the cluster may go without a backup before it is overdue. Defaults to 26 hours.
  maxAgeSeconds: null
  # Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # Name of a ServiceAccount that has access to the storage through workload identity.
  serviceAccountName: ""
  # Name of a Secret with the key `key`. If empty, backups are not encrypted.
  encryptionKeySecret: ""
  # Name of a Secret with the storage's CA certificate under the key `ca.crt`.
  caSecret: ""
  # Name of the PersistentVolumeClaim that holds the backups, if location is a directory.
  volumeClaim: ""
  # How long a Job may take. Defaults to six hours.
  deadlineSeconds: null
  resources: {}
  # By default, the routers' nodes and tolerations apply, and the priority that all pods share.
  nodeSelector: {}
  priorityClassName: ""
  tolerations: []
  labels: {}
  annotations: {}

# Fills a new cluster from a backup. It is ignored if the cluster or its volumes already exist. The
# values without a comment mean the same as under backup.
restore:
  # If empty, the location, Secrets, serviceAccountName and volumeClaim are those of backup.
  location: ""
  # The ID of a backup or restore point. Defaults to the newest of either.
  id: ""
  # Instead of id, a moment in a continuous backup, such as "2026-03-14T14:02:55Z", or latest.
  at: ""
  # Size of a temporary volume for rebuilding that moment. If empty, the node's disk is used.
  scratchSize: ""
  # Start empty if the location holds no backup, so that these values also serve the first install.
  ifExists: false
  # The databases to restore, such as [{source: 0}, {source: 3, target: 1}]. Defaults to all.
  databases: []
  credentialsSecret: ""
  serviceAccountName: ""
  encryptionKeySecret: ""
  caSecret: ""
  volumeClaim: ""
  deadlineSeconds: null
  resources: {}
  nodeSelector: {}
  priorityClassName: ""
  tolerations: []
  labels: {}
  annotations: {}

# Suspends reconciliation. Storage pods and routers keep running unchanged.
paused: false
# Stops all pods, and keeps the volumes, passwords and certificates.
hibernated: false

# Settings for the `helm test` pod.
tests:
  # Defaults to `image`, or else to ghcr.io/ringkv/ringkv at the chart's appVersion.
  image: ""
  # The cluster's HTTP URL. By default it comes from the Service's environment variables, which
  # works without DNS. Set it if Services have only IPv6 addresses.
  url: ""
