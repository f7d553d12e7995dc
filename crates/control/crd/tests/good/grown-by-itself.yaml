# The manifest stays valid, and its size can be raised, after the volumes have outgrown it.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 10Gi
    maxSize: 100Gi
status:
  volumeSize: 23Gi
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 10Gi
    maxSize: 100Gi
status:
  volumeSize: 23Gi
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 12Gi
    maxSize: 100Gi
status:
  volumeSize: 23Gi
