# must be of type integer
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  rebalance:
    maxBytesPerSecond: 10Mi
