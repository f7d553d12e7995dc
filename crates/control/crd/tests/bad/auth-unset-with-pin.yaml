# a rollback would open a cluster without auth
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.5"
