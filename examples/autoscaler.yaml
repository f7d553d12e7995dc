# Scales the number of shards with load. The autoscaler must target the KvCluster, not the
# StatefulSet, so that the operator can move the data. Requires the Kubernetes Metrics Server.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: elastic
spec:
  # `replicas` is omitted because reapplying it would override the autoscaler. It defaults to 3.
  storage:
    size: 1Gi
  rebalance:
    # Moving data takes CPU time, which must not make the autoscaler add even more shards.
    autoscalerPauseSeconds: 120
    # The stabilization windows of the autoscaler below, which must fill again after each pause.
    autoscalerUpWindowSeconds: 60
    autoscalerDownWindowSeconds: 900
  router:
    # The second autoscaler controls the number of routers.
    autoscaled: true
  node:
    resources:
      # The 70% utilization target is relative to these requests.
      requests:
        cpu: 100m
        memory: 128Mi
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: elastic
  annotations:
    # Argo CD would report a pause or hibernation as Degraded.
    argocd.argoproj.io/ignore-healthcheck: "true"
spec:
  scaleTargetRef:
    apiVersion: ringkv.dev/v1
    kind: KvCluster
    name: elastic
  minReplicas: 3
  maxReplicas: 9
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
  # Every change moves data, so scale up in small steps and wait before scaling down.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 60
      policies:
        - type: Pods
          value: 2
          periodSeconds: 120
    scaleDown:
      stabilizationWindowSeconds: 900
      policies:
        - type: Pods
          value: 1
          periodSeconds: 300
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: elastic-router
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: elastic-router
  minReplicas: 2
  maxReplicas: 10
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
  # Removing a router disconnects its clients.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 900
