# Recreates the cluster of backup.yaml as it last was, with more shards and with replication.
# It needs the same two Secrets. Clients get LOADING until the restore has finished:
#
#   kubectl apply -f examples/restore.yaml
#   kubectl wait kvcluster/orders --for=condition=Ready --timeout=1h
apiVersion: ringkv.dev/v1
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
    # The storage is that of `backup`. To read another, set `location` and its Secrets here.
    # Or a time, such as "2026-03-14T14:02:55Z". Without `at`, a recent flush fails the restore.
    at: latest
  # Backups start once the restore has finished. They can go to the same location if the cluster
  # keeps its name and namespace. Otherwise `latest` would be ambiguous there.
  backup:
    location: s3://my-backups/orders
    credentialsSecret: s3
    encryptionKeySecret: backup-key
    schedule: "0 3 * * *"
    continuous: true
    keepDays: 30
    keepLast: 7
