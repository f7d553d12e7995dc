# remove its own, or set restore.location
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "@daily"
  restore:
    encryptionKeySecret: other
