# removing auth would lock out
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    existingSecret: mine
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
