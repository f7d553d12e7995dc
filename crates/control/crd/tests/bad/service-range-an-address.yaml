# needs a prefix length
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  router:
    service:
      type: LoadBalancer
      loadBalancerSourceRanges: [192.0.2.7]
