# memory must be at least 32Mi
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    resources:
      limits:
        memory: 512
