# should be greater than or equal to 200
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    leaseMilliseconds: 199
