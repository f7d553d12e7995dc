# restrict nobody
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  networkPolicy:
    enabled: false
    clients: []
