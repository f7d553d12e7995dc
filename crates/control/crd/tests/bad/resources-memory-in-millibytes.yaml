# memory must be at least 32Mi
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    resources:
      requests:
        memory: 512m
