# should be greater than or equal to 10
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  replaceAfterSeconds: 9
