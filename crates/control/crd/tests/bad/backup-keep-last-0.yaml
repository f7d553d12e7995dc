# should be greater than or equal to 1
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "0 3 * * *"
    keepLast: 0
