# Sets every value except those in monitoring-values.yaml.
image:
  repository: registry.example.com/ringkv
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  pullPolicy: IfNotPresent
imagePullSecrets:
  - name: registry
replicas: 2
logLevel: info,operator=debug
crds:
  enabled: true
admissionPolicy:
  enabled: true
rbac:
  create: true
  aggregateRoles: true
  readNodes: true
serviceAccount:
  create: true
  name: operator
  annotations:
    example.com/owner: storage
resources:
  requests:
    cpu: 100m
    memory: 48Mi
  limits:
    memory: 96Mi
securityContext:
  runAsUser: 1000
containerSecurityContext:
  readOnlyRootFilesystem: false
podLabels:
  example.com/team: storage
podAnnotations:
  example.com/note: first
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - key: example.com/infrastructure
    operator: Exists
    effect: NoSchedule
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ringkv-operator
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        app.kubernetes.io/name: ringkv-operator
priorityClassName: system-cluster-critical
nameOverride: kv
fullnameOverride: kv-operator
podMonitor:
  enabled: true
  interval: 10s
  labels:
    release: prometheus
maxConcurrentUpgrades: 3
