# A trial cluster with three replicated shards and small volumes. Its password is in the Secret
# demo-auth.
#
#   kubectl apply -f examples/demo.yaml
#   kubectl wait kvcluster/demo --for=condition=Ready --timeout=2m
#   kubectl scale kvcluster/demo --replicas=5
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
  storage:
    size: 1Gi
  # Delete the PVCs along with the cluster. By default they are kept.
  pvcRetentionPolicy:
    whenDeleted: Delete
