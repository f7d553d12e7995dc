# A cluster gets a load balancer, a list of clients and the recommended labels.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  networkPolicy:
    enabled: false
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  networkPolicy:
    clients:
      - podSelector: {}
      - ipBlock: {cidr: 192.0.2.0/24}
    monitoring: []
  storage:
    labels:
      app.kubernetes.io/part-of: shop
  router:
    service:
      type: LoadBalancer
      loadBalancerClass: example.com/internal
      loadBalancerSourceRanges: [192.0.2.0/24, "2001:db8::/32"]
      externalTrafficPolicy: Local
      publishHttp: false
    discovery: "off"
    pipelineOrder: strict
    threads: 4
    metricsUserNames: true
    slowlogLogSlowerThan: 0
    privateChannels: true
    labels:
      app.kubernetes.io/part-of: shop
