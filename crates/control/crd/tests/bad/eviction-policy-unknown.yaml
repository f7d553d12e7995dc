# supported values: "noeviction", "allkeys-lru"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  eviction:
    databases:
      - { database: 1, policy: lru }
