# should be greater than or equal to 1048576
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    cacheBytes: 1048575
