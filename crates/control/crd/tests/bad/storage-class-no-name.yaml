# storage.class must be the name of a StorageClass
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    class: Fast Disks
