# Required value
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    topologySpreadConstraints:
    - maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
