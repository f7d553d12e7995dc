# image must be a reference
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  image: "ringkv: 0.1.0"
