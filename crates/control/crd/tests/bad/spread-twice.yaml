# two topology spread constraints
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 2
      whenUnsatisfiable: DoNotSchedule
