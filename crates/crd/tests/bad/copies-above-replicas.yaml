# three copies need three servers
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 2
  copies: 3
