# are managed by the operator
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    existingSecret: demo-auth
