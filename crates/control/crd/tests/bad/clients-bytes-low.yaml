# should be greater than or equal to 33554432
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    maxClientsBytes: 33554431
