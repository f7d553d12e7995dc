# should be less than or equal to 256
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replicas: 257
