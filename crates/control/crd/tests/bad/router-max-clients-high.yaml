# should be less than or equal to 1000000
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    maxClients: 1000001
