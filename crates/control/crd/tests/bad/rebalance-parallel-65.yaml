# should be less than or equal to 64
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  rebalance:
    parallelHandoffs: 65
