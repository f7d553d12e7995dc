# Automatic balancing, a pause for autoscalers, hibernation, and metadata for a user's Secret.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  hibernated: true
  rebalance:
    auto: {}
    autoscalerPauseSeconds: 120
  auth:
    connectionSecrets:
    - user: Shop_API
      labels:
        team: shop
      annotations:
        example.com/copy-to: shop
