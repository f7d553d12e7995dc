# Too many
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    clients:
      dnsNames:
      - n0
      - n1
      - n2
      - n3
      - n4
      - n5
      - n6
      - n7
      - n8
      - n9
      - n10
      - n11
      - n12
      - n13
      - n14
      - n15
      - n16
      - n17
      - n18
      - n19
      - n20
      - n21
      - n22
      - n23
      - n24
      - n25
      - n26
      - n27
      - n28
      - n29
      - n30
      - n31
      - n32
