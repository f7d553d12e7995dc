# removing allowAnonymous would lock out
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  allowAnonymous: true
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
