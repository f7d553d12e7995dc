# a rollback to 0.3.0 would erase
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.3"
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.3"
  networkPolicy:
    clients: []
