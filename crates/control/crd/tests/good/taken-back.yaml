# After a failed expansion, the size is set back to that of the volumes.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 4Gi
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 2Gi
status:
  volumeSize: 2Gi
