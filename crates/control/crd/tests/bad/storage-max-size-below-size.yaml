# storage.maxSize is below storage.size
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 2Gi
    maxSize: 1Gi
