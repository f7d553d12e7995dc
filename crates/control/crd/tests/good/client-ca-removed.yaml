# Client certificates are dropped on request.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    clients:
      clientCaSecret: callers
      allowClientCaRemoval: true
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    validityDays: 30
