# The smallest cluster that a test can run.
replicas: 1
storage:
  size: 256Mi
pvcRetentionPolicy:
  whenDeleted: Delete
auth:
  enabled: false
router:
  replicas: 1
