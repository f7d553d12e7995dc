# a rollback to 0.4.0 needs backup.schedule
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.4"
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    continuous: true
