# sets the environment variables POD_NAME
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    env:
      - name: POD_NAME
        value: mine
