# a key must consist of at most 63
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    service:
      annotations:
        "load balancer": internal
