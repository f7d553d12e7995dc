# A starting point for production. What to adapt: the number and size of servers, the storage class,
# and how clients come in.
#
# Each record has three copies, so local disks will do. A volume holds the shares of three servers.
#
# Disruption budgets come by themselves: a drain takes one server at a time.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: ringkv
value: 100000
description: Servers with data go before what can run anywhere.
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: orders
spec:
  replicas: 5
  copies: 3
  durability: Always
  storage:
    size: 100Gi
    # The default class if left out. It cannot change later; the size can grow.
    # class: fast
  pvcRetentionPolicy:
    # The volume of a server that left the ring is empty: its data has moved.
    whenScaled: Delete
    # A cluster that was deleted by mistake comes back with its data.
    whenDeleted: Retain
  auth: {}
  rebalance:
    # Leaves disks and network to the clients while the number of servers changes.
    maxBytesPerSecond: 52428800
  node:
    priorityClassName: ringkv
    resources:
      requests:
        cpu: "1"
        memory: 2Gi
      # No limit of the processor, which would only add latency.
      limits:
        memory: 2Gi
    topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
      # No two servers on one machine, as long as there are machines enough: with DoNotSchedule a
      # server waits for a machine instead.
      - topologyKey: kubernetes.io/hostname
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
  router:
    replicas: 3
    priorityClassName: ringkv
    resources:
      requests:
        cpu: "1"
        memory: 128Mi
      limits:
        memory: 512Mi
    service:
      type: LoadBalancer
      annotations:
        # For AWS; other clouds have their own. There is no TLS yet: keep it within your network.
        service.beta.kubernetes.io/aws-load-balancer-scheme: internal
