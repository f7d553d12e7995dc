# a rollback to 0.4.0 would erase limits
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.4"
  limits:
    maxUserClients: 100
