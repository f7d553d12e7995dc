# A new cluster has quantities, and a restore that inherits its storage.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  maxValueBytes: 255Mi
  eviction:
    maxBytes: 1.5Gi
  limits:
    databases:
      - {database: 1, maxBytes: 10G}
  node:
    cacheBytes: 1Mi
    leases: false
  router:
    maxClientsBytes: 1Ti
  rebalance:
    maxBytesPerSecond: 1Ki
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "@daily"
    timeZone: America/Argentina/Buenos_Aires
  restore:
    at: latest
    ifExists: true
