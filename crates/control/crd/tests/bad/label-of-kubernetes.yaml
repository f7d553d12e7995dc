# are reserved for the operator: use your own prefix
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    labels:
      kubernetes.io/hostname: a
