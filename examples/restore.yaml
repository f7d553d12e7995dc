# Recreates the cluster of backup.yaml from its latest backup, with more shards and with replication.
# It needs the same two Secrets. Clients get LOADING until the restore has finished:
#
#   kubectl apply -f examples/restore.yaml
#   kubectl wait kvcluster/orders --for=condition=Ready --timeout=1h
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: orders
spec:
  replicas: 5
  copies: 3
  storage:
    size: 2Gi
  # This applies only to a new cluster, so leave it in the manifest. If the cluster is ever lost
  # again, it then comes back with its data instead of empty.
  restore:
    location: s3://my-backups/orders
    credentialsSecret: s3
    encryptionKeySecret: backup-key
    id: latest
  # Backups start once the restore has finished. They can go to the same location if the cluster
  # keeps its name and namespace. Otherwise `latest` would be ambiguous there.
  backup:
    location: s3://my-backups/orders
    credentialsSecret: s3
    encryptionKeySecret: backup-key
    schedule: "0 3 * * *"
    keepDays: 30
    keepLast: 7
