# should be less than or equal to 15
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    databases: [{source: 0, target: 16}]
