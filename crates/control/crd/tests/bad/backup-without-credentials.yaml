# object storage needs credentials
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    schedule: "0 3 * * *"
