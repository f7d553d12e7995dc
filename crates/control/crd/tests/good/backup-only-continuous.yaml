# A continuous backup without a schedule, on nodes of its own.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    continuous: true
    priorityClassName: batch
    nodeSelector:
      pool: batch
    tolerations:
      - key: batch
        operator: Exists
