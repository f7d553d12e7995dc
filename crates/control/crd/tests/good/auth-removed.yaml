# The generated password needs no consent to stay. Secrets are given up in two steps, or by opening.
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
  replicas: 3
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    existingSecret: mine
    allowRemoval: true
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
---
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
  allowAnonymous: true
