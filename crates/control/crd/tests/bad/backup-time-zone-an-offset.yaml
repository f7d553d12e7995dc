# backup.timeZone must be a name
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "@daily"
    timeZone: "+01:00"
