# Backs a cluster up to S3 every night and continuously, encrypted. First create the two Secrets:
#
#   kubectl create secret generic s3 --from-env-file=s3.env
#   openssl rand -hex 32 > backup.key
#   kubectl create secret generic backup-key --from-file=key=backup.key
#
# s3.env sets AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and AWS_ENDPOINT_URL unless
# the storage is Amazon's. Keep backup.key outside Kubernetes: without it, nothing can be restored.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: orders
spec:
  replicas: 3
  storage:
    size: 1Gi
  backup:
    location: s3://my-backups/orders
    credentialsSecret: s3
    encryptionKeySecret: backup-key
    schedule: "0 3 * * *"
    # Also archive every write, so that any moment can be restored.
    continuous: true
    # Keep a month of backups, and never fewer than seven.
    keepDays: 30
    keepLast: 7
  # If the cluster is ever lost, applying this manifest again brings its data back. The first time,
  # there is no backup yet, and the cluster starts empty. The storage is that of `backup`.
  restore:
    at: latest
    ifExists: true
