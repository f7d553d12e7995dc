# image must be a reference
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  image: https://registry.example.com/ringkv:0.1.0
