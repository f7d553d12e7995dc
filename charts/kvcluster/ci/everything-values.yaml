# Sets every field of the spec. The resulting cluster is not expected to start.
fullnameOverride: everything
labels:
  example.com/team: storage
annotations:
  example.com/note: first
replicas: 3
copies: 3
replaceAfterSeconds: 300
virtualNodes: 64
placement: Balanced
hashTags: true
colocatedDatabases: [2]
eviction:
  databases:
    - { database: 1, policy: allkeys-lru }
  maxBytes: 536870912
durability: EverySec
maxValueBytes: 33554432
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  monitoring: []
storage:
  labels:
    app.kubernetes.io/part-of: shop
  annotations:
    example.com/note: volume
  size: 2Gi
  maxSize: 20Gi
  class: standard
pvcRetentionPolicy:
  whenScaled: Retain
  whenDeleted: Delete
  whenReplaced: Retain
clusterVersion: 0.5
limits:
  maxUserClients: 100
  users:
    - {user: shop, maxClients: 500}
  databases:
    - {database: 1, maxBytes: 10737418240}
image: registry.example.com/ringkv:0.5.0
imagePullPolicy: IfNotPresent
imagePullSecrets:
  - name: registry
node:
  cacheBytes: 268435456
  maxScriptMilliseconds: 10000
  leaseMilliseconds: 600
  leases: false
  maxClients: 2000
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 1Gi
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions:
              - key: kubernetes.io/os
                operator: In
                values: [linux]
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
  tolerations:
    - key: example.com/storage
      operator: Equal
      value: "yes"
      effect: NoSchedule
  nodeSelector:
    kubernetes.io/arch: amd64
  priorityClassName: system-cluster-critical
  labels:
    example.com/tier: data
  annotations:
    example.com/note: node
  securityContext:
    runAsUser: 1000
    fsGroup: 1000
  containerSecurityContext:
    readOnlyRootFilesystem: false
  env:
    - name: RUST_LOG
      value: debug
  volumes:
    - name: scratch
      emptyDir: {}
  volumeMounts:
    - name: scratch
      mountPath: /scratch
router:
  replicas: 3
  maxClients: 50000
  maxClientsBytes: 536870912
  splitMultiKey: true
  autoscaled: true
  pipelineOrder: strict
  threads: 4
  discovery: "off"
  metricsUserNames: true
  certificateLogins: true
  auditLogins: true
  auditKeys: "pay:*"
  slowlogLogSlowerThan: 0
  privateChannels: true
  service:
    type: LoadBalancer
    publishHttp: true
    nodePort: 30379
    httpNodePort: 30500
    externalTrafficPolicy: Local
    trafficDistribution: PreferClose
    loadBalancerSourceRanges: [192.0.2.0/24]
    loadBalancerClass: example.com/internal
    loadBalancerIP: 192.0.2.1
    allocateLoadBalancerNodePorts: false
    labels:
      example.com/tier: edge
    annotations:
      example.com/load-balancer: internal
  resources:
    requests:
      cpu: 500m
      memory: 64Mi
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 1
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                app.kubernetes.io/component: router
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
  tolerations:
    - operator: Exists
  nodeSelector:
    kubernetes.io/os: linux
  priorityClassName: system-cluster-critical
  labels:
    example.com/tier: edge
  annotations:
    example.com/note: router
  securityContext:
    runAsUser: 1000
    fsGroup: 1000
  containerSecurityContext:
    readOnlyRootFilesystem: false
  env:
    - name: RUST_LOG
      value: debug
  volumes:
    - name: scratch
      emptyDir: {}
  volumeMounts:
    - name: scratch
      mountPath: /scratch
auth:
  enabled: true
  existingSecret: everything-password
  usersSecret: everything-users
  allowRemoval: true
  connectionSecrets:
    - user: shop
      labels:
        example.com/team: shop
      annotations:
        example.com/copy-to: shop
tls:
  validityDays: 90
  clients:
    secretName: everything-clients
    dnsNames: [kv.example.com]
    allowPlaintext: false
    clientCaSecret: everything-callers
    allowClientCaRemoval: true
  internal:
    secretName: everything-peers
rebalance:
  maxBytesPerSecond: 10485760
  parallelHandoffs: 4
  auto:
    thresholdPercent: 150
    cooldownSeconds: 3600
  autoscalerPauseSeconds: 0
  autoscalerUpWindowSeconds: 0
  autoscalerDownWindowSeconds: 600
backup:
  location: s3://backups/everything
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  suspend: true
  continuous: true
  intervalSeconds: 10
  keepLast: 7
  keepDays: 30
  holdDays: 21
  maxAgeSeconds: 2678400
  credentialsSecret: s3
  serviceAccountName: backups
  encryptionKeySecret: backup-key
  caSecret: storage-ca
  deadlineSeconds: 3600
  resources:
    limits:
      memory: 512Mi
  labels:
    example.com/tier: batch
  annotations:
    example.com/note: job
restore:
  location: /everything
  id: latest
  at: "2026-03-14 15:02 +01:00"
  scratchSize: 100Gi
  ifExists: true
  databases: [{source: 1}, {source: 3, target: 0}]
  volumeClaim: backups
  encryptionKeySecret: backup-key
  deadlineSeconds: 3600
  resources:
    limits:
      memory: 512Mi
  labels:
    example.com/tier: batch
  annotations:
    example.com/note: job
paused: true
hibernated: true
tests:
  image: registry.example.com/ringkv:0.5.0
  url: http://everything.example.com:5000
