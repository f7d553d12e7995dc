# allowAnonymous lets anyone in
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  auth: {}
  allowAnonymous: true
