# supported values: "Retain", "Delete"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  pvcRetentionPolicy:
    whenScaled: Keep
