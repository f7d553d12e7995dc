# backup.schedule must be five cron fields
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "0 0 3 * * *"
