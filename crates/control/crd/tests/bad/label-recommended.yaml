# are reserved for the operator: use your own prefix
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    labels:
      app.kubernetes.io/component: router
