# priorityClassName must be the name of a PriorityClass
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  node:
    priorityClassName: ""
