# storage.class cannot be changed
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  copies: 1
  storage:
    size: 1Gi
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  copies: 1
  storage:
    size: 1Gi
    class: slow
