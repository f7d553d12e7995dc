# should be greater than or equal to 1000
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    maxClients: 999
