# the operator writes the Secrets
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    usersSecret: demo-router-users
