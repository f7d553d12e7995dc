# give your Secret another name
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls:
    internal:
      secretName: demo-internal-tls
