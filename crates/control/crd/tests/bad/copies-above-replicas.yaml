# needs at least 3 storage pods
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 2
  copies: 3
