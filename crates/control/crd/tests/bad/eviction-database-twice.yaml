# lists a database twice
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  eviction:
    databases:
      - { database: 1, policy: allkeys-lru }
      - { database: 1, policy: noeviction }
