# Three replicas of every shard, so the cluster survives the loss of a node or a volume. That is
# the default at this size, but with `copies: 3`, scaling to fewer than three pods is refused.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: carts
spec:
  replicas: 3
  copies: 3
  storage:
    size: 1Gi
  router:
    replicas: 3
