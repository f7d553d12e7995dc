# should be less than or equal to 100
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    replicas: 101
