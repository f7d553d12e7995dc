# Too many
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    tolerations:
    - key: k0
      operator: Exists
    - key: k1
      operator: Exists
    - key: k2
      operator: Exists
    - key: k3
      operator: Exists
    - key: k4
      operator: Exists
    - key: k5
      operator: Exists
    - key: k6
      operator: Exists
    - key: k7
      operator: Exists
    - key: k8
      operator: Exists
    - key: k9
      operator: Exists
    - key: k10
      operator: Exists
    - key: k11
      operator: Exists
    - key: k12
      operator: Exists
    - key: k13
      operator: Exists
    - key: k14
      operator: Exists
    - key: k15
      operator: Exists
    - key: k16
      operator: Exists
    - key: k17
      operator: Exists
    - key: k18
      operator: Exists
    - key: k19
      operator: Exists
    - key: k20
      operator: Exists
    - key: k21
      operator: Exists
    - key: k22
      operator: Exists
    - key: k23
      operator: Exists
    - key: k24
      operator: Exists
    - key: k25
      operator: Exists
    - key: k26
      operator: Exists
    - key: k27
      operator: Exists
    - key: k28
      operator: Exists
    - key: k29
      operator: Exists
    - key: k30
      operator: Exists
    - key: k31
      operator: Exists
    - key: k32
      operator: Exists
