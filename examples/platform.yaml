# A cluster on a shared platform: only listed clients may connect, a load balancer publishes only
# the Redis port, and pods and volumes have the platform's labels.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: orders
spec:
  # A Service that leaves the cluster requires TLS.
  tls: {}
  networkPolicy:
    clients:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: checkout
      # The clients of the load balancer.
      - ipBlock:
          cidr: 192.0.2.0/24
    monitoring:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
  storage:
    size: 1Gi
    labels:
      app.kubernetes.io/part-of: shop
    annotations:
      example.com/cost-center: "4711"
  node:
    labels:
      app.kubernetes.io/part-of: shop
  router:
    labels:
      app.kubernetes.io/part-of: shop
    service:
      type: LoadBalancer
      loadBalancerSourceRanges: [192.0.2.0/24]
      # Preserves the clients' addresses, so that the ipBlock above matches them.
      externalTrafficPolicy: Local
      publishHttp: false
