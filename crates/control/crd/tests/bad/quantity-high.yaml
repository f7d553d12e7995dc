# must be a number of bytes or a quantity
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  maxValueBytes: 256Mi
