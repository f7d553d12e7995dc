# With autoscaling enabled, `replicas` must not be rendered even though it is set.
replicas: 4
autoscaling:
  enabled: true
  minReplicas: 3
  maxReplicas: 6
node:
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
router:
  autoscaling:
    enabled: true
