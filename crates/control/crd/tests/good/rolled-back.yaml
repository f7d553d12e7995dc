# A rollback may lower the size and the version, although neither takes effect.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth: {}
  clusterVersion: "0.6"
  storage:
    size: 4Gi
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth: {}
  clusterVersion: "0.3"
  storage:
    size: 2Gi
status:
  volumeSize: 4Gi
