# should be greater than or equal to 100
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    maxScriptMilliseconds: 99
