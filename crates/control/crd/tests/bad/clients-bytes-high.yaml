# should be less than or equal to 1099511627776
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    maxClientsBytes: 1099511627777
