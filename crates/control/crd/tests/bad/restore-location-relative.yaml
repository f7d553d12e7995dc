# location must be s3://bucket/prefix
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: demo
    credentialsSecret: s3
    volumeClaim: backups
