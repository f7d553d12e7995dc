# The generated password needs no consent to stay. Giving up Secrets, or opening, takes two steps.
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
    allowRemoval: true
---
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
  auth: {}
