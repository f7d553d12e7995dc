# supported values: "strict", "per-key"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    pipelineOrder: loose
