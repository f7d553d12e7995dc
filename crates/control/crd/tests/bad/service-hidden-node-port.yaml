# httpNodePort must differ
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  tls: {}
  router:
    service:
      type: NodePort
      publishHttp: false
      httpNodePort: 30500
