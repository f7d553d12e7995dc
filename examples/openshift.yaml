# OpenShift's restricted policy assigns user and group IDs and rejects pods that set their own. An
# empty security context removes the fixed IDs but keeps runAsNonRoot and the seccomp profile.
#
# Install the operator with --set-json 'securityContext={}'.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: restricted
spec:
  replicas: 3
  storage:
    size: 1Gi
  node:
    securityContext: {}
  router:
    securityContext: {}
