# should be greater than or equal to 110
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  rebalance:
    auto:
      thresholdPercent: 109
