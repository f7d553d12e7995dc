# An update that expands the storage and changes the mutable fields.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 3
  storage:
    size: 1024Mi
    class: fast
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 1
  durability: EverySec
  storage:
    size: 1Gi
    class: fast
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    size: 2Gi
    class: fast
  auth: {}
  paused: true
