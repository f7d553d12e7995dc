# supported values: "ClusterIP", "NodePort", "LoadBalancer"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    service:
      type: ExternalName
