# restore.scratchSize must be a number with a unit
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    scratchSize: "100"
