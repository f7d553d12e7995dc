# a date and time with a zone
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    at: "2026-03-14 14:02:55"
