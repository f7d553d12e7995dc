# should be greater than or equal to -1
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    slowlogLogSlowerThan: -2
