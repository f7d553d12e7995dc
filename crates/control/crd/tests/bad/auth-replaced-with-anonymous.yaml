# or let anyone in
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  auth: {}
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  allowAnonymous: true
