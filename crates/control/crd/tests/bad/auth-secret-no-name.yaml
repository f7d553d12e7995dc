# auth.existingSecret must be the name of a Secret
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  auth:
    existingSecret: my_secret
