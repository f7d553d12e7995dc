# must be the name of an object
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: s3://backups/demo
    credentialsSecret: s3
    encryptionKeySecret: ""
