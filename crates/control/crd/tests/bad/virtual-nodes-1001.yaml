# should be less than or equal to 1000
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  virtualNodes: 1001
