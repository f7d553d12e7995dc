# would admit clients without a certificate
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    clients:
      clientCaSecret: callers
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    validityDays: 30
