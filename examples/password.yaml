# Without `auth`, the operator generates a password. To use your own, store it under the key
# `password` in a Secret in the same namespace. Redis clients send it with AUTH, and HTTP clients
# send it as a bearer token.
apiVersion: v1
kind: Secret
metadata:
  name: safe-password
stringData:
  password: change-me-before-you-use-it
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: safe
spec:
  replicas: 1
  storage:
    size: 1Gi
  router:
    replicas: 1
  auth:
    existingSecret: safe-password
