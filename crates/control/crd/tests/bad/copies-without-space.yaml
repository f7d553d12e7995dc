# set storage.size to 1Gi or more
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  copies: 3
  storage:
    size: 512Mi
