# need the type NodePort
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    service:
      nodePort: 30379
