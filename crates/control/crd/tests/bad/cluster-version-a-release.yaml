# clusterVersion must be
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth: {}
  clusterVersion: 0.3.0
