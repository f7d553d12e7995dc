# Backups go to a directory, and the restore uses workload identity.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: /
    schedule: "@hourly"
    volumeClaim: backups
  restore:
    location: gs://backups
    serviceAccountName: backups
