# lists a Secret twice
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  imagePullSecrets:
  - name: registry
  - name: other
  - name: registry
