# need the type LoadBalancer
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  router:
    service:
      type: NodePort
      loadBalancerSourceRanges: [10.0.0.0/8]
