# suffixes -nodes and -router are reserved
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo-router
spec: {}
