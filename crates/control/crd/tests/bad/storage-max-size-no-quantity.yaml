# storage.maxSize must be a number with a unit suffix
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 1Gi
    maxSize: plenty
