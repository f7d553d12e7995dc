# a date and time with a zone
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    at: 10 minutes ago
