# each entry of dnsNames
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    clients:
      dnsNames: ["kv.example.com:6379"]
