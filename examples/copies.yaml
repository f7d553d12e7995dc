# Three copies of every record: the cluster outlives the loss of a machine or a volume.
apiVersion: ringkv.dev/v1alpha1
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
