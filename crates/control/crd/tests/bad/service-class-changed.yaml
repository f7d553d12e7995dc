# cannot change the class
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  router:
    service:
      type: LoadBalancer
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  router:
    service:
      type: LoadBalancer
      loadBalancerClass: example.com/internal
