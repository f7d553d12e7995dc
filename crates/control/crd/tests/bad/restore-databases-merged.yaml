# uses a source or a target twice
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    databases: [{source: 0}, {source: 3, target: 0}]
