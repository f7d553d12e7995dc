# supported values: "Classic", "Balanced"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  placement: Random
