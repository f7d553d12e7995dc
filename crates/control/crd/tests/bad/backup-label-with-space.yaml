# a label value must be empty or consist of
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    location: s3://backups/demo
    credentialsSecret: s3
    schedule: "@daily"
    labels:
      team: a b
