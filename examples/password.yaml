# Requires a password, which the operator generates and stores in the Secret vault-auth:
#
#   kubectl get secret vault-auth -o jsonpath='{.data.password}' | base64 --decode
#
# Redis clients send it with AUTH, and HTTP clients send it as a bearer token.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: vault
spec:
  replicas: 3
  storage:
    size: 1Gi
  auth: {}
---
# To use your own password, store it under the key `password` in a Secret in the same namespace.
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
