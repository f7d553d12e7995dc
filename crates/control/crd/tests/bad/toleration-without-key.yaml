# a toleration must use operator
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    tolerations:
    - value: "true"
