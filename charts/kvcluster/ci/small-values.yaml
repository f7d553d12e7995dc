# The smallest cluster that a test can run.
replicas: 1
storage:
  size: 256Mi
pvcRetentionPolicy:
  whenDeleted: Delete
router:
  replicas: 1
