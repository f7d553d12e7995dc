# there is no backup to take it from
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    at: latest
