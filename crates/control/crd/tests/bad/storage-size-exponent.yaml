# storage.size must be a number with a unit suffix, such as 10Gi
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: "1e10"
