# lists a database twice
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  colocatedDatabases: [2, 3, 2]
