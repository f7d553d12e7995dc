# each peer needs either
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  networkPolicy:
    clients: [{}]
