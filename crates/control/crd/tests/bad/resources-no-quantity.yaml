# requests and limits must be non-negative quantities
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    resources:
      requests:
        cpu: half
