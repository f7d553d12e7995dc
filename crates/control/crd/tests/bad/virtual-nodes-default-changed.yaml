# virtualNodes is immutable
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec: {}
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  virtualNodes: 200
