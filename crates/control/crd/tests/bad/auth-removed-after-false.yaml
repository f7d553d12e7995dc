# removing auth would lock out
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    usersSecret: mine
    allowRemoval: false
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
