# Too many
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    topologySpreadConstraints:
    - topologyKey: example.com/l0
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l1
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l2
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l3
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l4
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l5
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l6
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l7
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
    - topologyKey: example.com/l8
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
