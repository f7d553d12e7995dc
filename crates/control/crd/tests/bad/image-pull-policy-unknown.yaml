# supported values: "Always", "IfNotPresent", "Never"
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  imagePullPolicy: Sometimes
