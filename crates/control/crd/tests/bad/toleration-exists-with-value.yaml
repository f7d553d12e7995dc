# a toleration must use operator
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    tolerations:
    - key: spot
      operator: Exists
      value: "true"
