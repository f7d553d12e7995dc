# States the generated password, as a cluster below version 0.6 must.
replicas: 1
storage:
  size: 256Mi
auth:
  enabled: true
