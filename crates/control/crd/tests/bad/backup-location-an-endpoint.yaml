# an endpoint belongs in credentialsSecret
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: https://s3.example.com/backups
    credentialsSecret: s3
    schedule: "0 3 * * *"
