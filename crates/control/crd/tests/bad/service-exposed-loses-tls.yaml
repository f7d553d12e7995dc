# set tls: {}, or set tls.clients.allowPlaintext
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    clients:
      allowPlaintext: true
  router:
    service:
      type: LoadBalancer
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    service:
      type: LoadBalancer
