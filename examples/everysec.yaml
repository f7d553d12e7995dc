# For caches and other data that can be recomputed. Writes are acknowledged before their fsync,
# which follows within a second. A process crash loses nothing, but a power failure can lose the
# last second of writes.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: cache
spec:
  replicas: 3
  durability: EverySec
  storage:
    size: 1Gi
  pvcRetentionPolicy:
    whenScaled: Delete
    whenDeleted: Delete
