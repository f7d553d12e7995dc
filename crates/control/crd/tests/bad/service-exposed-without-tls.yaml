# set tls: {}, or set tls.clients.allowPlaintext
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    service:
      type: LoadBalancer
