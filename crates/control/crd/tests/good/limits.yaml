# Several teams share a cluster.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  limits:
    maxUserClients: 100
    users:
      - {user: shop, maxClients: 500}
    databases:
      - {database: 1, maxBytes: 10737418240}
