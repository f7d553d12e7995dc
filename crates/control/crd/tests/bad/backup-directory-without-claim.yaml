# volumeClaim must be set if location is a directory
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: /demo
    credentialsSecret: s3
    schedule: "0 3 * * *"
