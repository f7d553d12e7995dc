# clusterVersion must be
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: 0.3.0
