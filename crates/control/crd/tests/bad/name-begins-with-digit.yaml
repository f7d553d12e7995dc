# at most 40 characters, contain only lowercase letters
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: 1demo
spec: {}
