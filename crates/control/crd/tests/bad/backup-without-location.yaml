# backup needs a location
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  backup:
    schedule: "@daily"
