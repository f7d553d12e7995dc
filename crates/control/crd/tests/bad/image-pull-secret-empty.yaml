# each entry of imagePullSecrets must name a Secret
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  imagePullSecrets:
  - name: ""
