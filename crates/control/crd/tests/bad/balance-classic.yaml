# so it cannot be balanced
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  placement: Classic
  rebalance:
    auto: {}
