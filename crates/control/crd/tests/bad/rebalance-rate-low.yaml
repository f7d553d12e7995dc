# should be greater than or equal to 1024
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  rebalance:
    maxBytesPerSecond: 10
