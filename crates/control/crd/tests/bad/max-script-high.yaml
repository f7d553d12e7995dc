# should be less than or equal to 60000
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    maxScriptMilliseconds: 60001
