# must be a database number from 0 to 15
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  colocatedDatabases: [2, 16]
