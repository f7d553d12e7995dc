# Values at their limits.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
spec:
  replicas: 256
  virtualNodes: 1
  colocatedDatabases: [0, 15]
  storage:
    size: 64Mi
    class: ""
  router:
    replicas: 100
    maxClients: 1
    maxClientsBytes: 33554432
  rebalance:
    maxBytesPerSecond: 1024
    parallelHandoffs: 1
  node:
    cacheBytes: 1048576
    maxScriptMilliseconds: 100
    leaseMilliseconds: 200
    maxClients: 1000
    resources:
      requests:
        memory: 32Mi
