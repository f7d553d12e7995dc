# volumeClaim must be set if location is a directory
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: s3://backups/demo
    credentialsSecret: s3
    volumeClaim: backups
