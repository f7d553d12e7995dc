# memory must be at least 32Mi
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "@daily"
    resources:
      limits:
        memory: 512m
