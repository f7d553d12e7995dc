# backup needs a schedule
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
