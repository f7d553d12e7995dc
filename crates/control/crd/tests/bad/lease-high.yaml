# should be less than or equal to 800
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    leaseMilliseconds: 801
