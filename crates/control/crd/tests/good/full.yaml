# Every field is set.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  copies: 3
  replaceAfterSeconds: 300
  replicas: 5
  virtualNodes: 1000
  placement: Classic
  colocatedDatabases: [2]
  eviction:
    databases:
      - { database: 1, policy: allkeys-lru }
      - { database: 15, policy: noeviction }
    maxBytes: 1048576
  durability: EverySec
  storage:
    size: 1.5Ti
    class: fast-ssd
  pvcRetentionPolicy:
    whenScaled: Retain
    whenDeleted: Delete
  image: registry.example.com:5000/team/ringkv:0.1.0@sha256:abc123
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
  - name: my-registry
  node:
    cacheBytes: 1099511627776
    maxScriptMilliseconds: 60000
    leaseMilliseconds: 800
    maxClients: 1000000
    resources:
      requests:
        cpu: 500m
        memory: 1Gi
      limits:
        cpu: 2
        memory: 1Gi
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions:
            - key: disk
              operator: In
              values: [ssd]
    topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      minDomains: 3
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
    - topologyKey: kubernetes.io/hostname
      maxSkew: 2
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          team: storage
    tolerations:
    - operator: Exists
    - key: spot
      value: "true"
      effect: NoSchedule
    - key: node.kubernetes.io/unreachable
      operator: Exists
      effect: NoExecute
      tolerationSeconds: 30
    nodeSelector:
      kubernetes.io/arch: arm64
    priorityClassName: high
    labels:
      team: storage
      example.com/empty: ""
    annotations:
      cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
  router:
    replicas: 1
    maxClients: 1000000
    maxClientsBytes: 1099511627776
    splitMultiKey: true
    service:
      type: LoadBalancer
      annotations:
        service.beta.kubernetes.io/aws-load-balancer-scheme: internal
    resources:
      limits:
        memory: 67108864
  auth:
    existingSecret: my-password
    usersSecret: my-users
  tls:
    validityDays: 90
    clients:
      secretName: my-certificate
      dnsNames: [kv.example.com, "*.kv.example.com", 192.0.2.7]
      allowPlaintext: false
      clientCaSecret: callers
    internal:
      secretName: my-internal-certificate
  rebalance:
    maxBytesPerSecond: 10485760
    parallelHandoffs: 64
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "*/30 1-5 * * MON,THU"
    timeZone: Europe/Berlin
    suspend: true
    continuous: true
    intervalSeconds: 10
    keepLast: 7
    keepDays: 30
    holdDays: 21
    maxAgeSeconds: 345600
    serviceAccountName: backups
    encryptionKeySecret: backup-key
    caSecret: storage-ca
    deadlineSeconds: 3600
    resources: {requests: {cpu: 1}, limits: {memory: 512Mi}}
    labels: {azure.workload.identity/use: "true"}
    annotations: {linkerd.io/inject: disabled}
  restore:
    location: s3://backups/demo
    credentialsSecret: s3
    id: latest
    at: "2026-03-14 15:02 +01:00"
    scratchSize: 100Gi
    ifExists: true
    databases: [{source: 1}, {source: 3, target: 0}]
    serviceAccountName: backups
    encryptionKeySecret: backup-key
    caSecret: storage-ca
    deadlineSeconds: 3600
    resources: {requests: {cpu: 1}, limits: {memory: 512Mi}}
    labels: {azure.workload.identity/use: "true"}
    annotations: {linkerd.io/inject: disabled}
  paused: true
