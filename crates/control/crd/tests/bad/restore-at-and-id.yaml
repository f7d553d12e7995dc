# both select what to restore
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  restore:
    location: /demo
    volumeClaim: backups
    at: latest
    id: 20260314T030000.120Z-5f0c91ab
