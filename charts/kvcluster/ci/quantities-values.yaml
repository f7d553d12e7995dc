# Sizes as quantities, and a restore from the storage of the backups. Both need cluster version 0.6.
maxValueBytes: 32Mi
eviction:
  maxBytes: 1Gi
limits:
  databases:
    - {database: 1, maxBytes: 10Gi}
node:
  cacheBytes: 256Mi
router:
  maxClientsBytes: 512Mi
rebalance:
  maxBytesPerSecond: 50Mi
backup:
  location: s3://backups/demo
  credentialsSecret: s3
  continuous: true
restore:
  at: latest
  ifExists: true
