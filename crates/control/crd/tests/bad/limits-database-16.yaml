# should be less than or equal to 15
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  limits:
    databases:
      - {database: 16, maxBytes: 1048576}
