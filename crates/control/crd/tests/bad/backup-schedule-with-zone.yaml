# set the time zone in backup.timeZone
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "TZ=UTC 0 3 * * *"
