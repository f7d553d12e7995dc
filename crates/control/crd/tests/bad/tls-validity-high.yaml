# less than or equal to 1095
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    validityDays: 1096
