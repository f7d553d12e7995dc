# requests and limits must be non-negative quantities
apiVersion: ringkv.dev/v1alpha1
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
        memory: 1GB
