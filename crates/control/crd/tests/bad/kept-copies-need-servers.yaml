# the cluster keeps its replication factor of 3
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
  copies: 3
status:
  copies: 0/3
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 2
status:
  copies: 0/3
