# should be greater than or equal to 1
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  limits:
    maxUserClients: 0
