# a topology spread constraint needs a topologyKey
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    topologySpreadConstraints:
    - topologyKey: ""
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
