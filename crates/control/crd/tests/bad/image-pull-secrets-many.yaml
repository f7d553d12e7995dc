# Too many
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  imagePullSecrets:
  - name: s0
  - name: s1
  - name: s2
  - name: s3
  - name: s4
  - name: s5
  - name: s6
  - name: s7
  - name: s8
  - name: s9
  - name: s10
  - name: s11
  - name: s12
  - name: s13
  - name: s14
  - name: s15
  - name: s16
