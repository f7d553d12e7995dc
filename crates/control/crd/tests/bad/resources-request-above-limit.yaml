# a request exceeds its limit
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    resources:
      requests:
        memory: 2Gi
      limits:
        memory: 1Gi
