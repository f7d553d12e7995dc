# a label value must be empty or
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    labels:
      team: the storage team
