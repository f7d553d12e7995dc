# TLS with certificates from the operator, and a generated password.
replicas: 1
storage:
  size: 256Mi
pvcRetentionPolicy:
  whenDeleted: Delete
router:
  replicas: 1
tls: {}
