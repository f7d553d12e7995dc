# a request exceeds its limit
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    resources:
      requests:
        cpu: 2
      limits:
        cpu: 1500m
