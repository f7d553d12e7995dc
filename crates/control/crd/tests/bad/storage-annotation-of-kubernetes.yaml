# Kubernetes binds volumes
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  storage:
    annotations:
      volume.beta.kubernetes.io/storage-class: fast
