# An exposed cluster states that its clients may use plaintext.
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
