# raise or remove clusterVersion
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  clusterVersion: "0.5"
  auth: {}
  maxValueBytes: 32Mi
