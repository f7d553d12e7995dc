# A starting point for production. Adjust the number and size of the storage pods, the storage
# class, and how the Service is exposed.
#
# Each shard has three replicas, so local disks are sufficient. Size each volume for three shards.
#
# First create the Secrets for the users and for backups. backup.yaml describes s3.env and the key.
#
#   printf 'shop write %s\nreports read %s\n' $(openssl rand -hex 24) $(openssl rand -hex 24) > users
#   kubectl create secret generic orders-users --from-file=users
#   kubectl create secret generic s3 --from-env-file=s3.env
#   kubectl create secret generic backup-key --from-file=key=backup.key
#
# The operator creates PodDisruptionBudgets, so a drain evicts one storage pod at a time.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: ringkv
value: 100000
description: Schedules ringkv pods ahead of stateless workloads.
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: orders
spec:
  # In three zones, only a multiple of three adds room.
  replicas: 6
  copies: 3
  durability: Always
  storage:
    # Room for about 95 million sessions in each shard; see "Sizing" in docs/operate/production.md.
    size: 100Gi
    # If omitted, the default class is used. The class can be changed, and the size increased.
    # class: fast
  pvcRetentionPolicy:
    # A shard's data has moved to the other shards by the time it leaves the ring.
    whenScaled: Delete
    # If the cluster is deleted by mistake, recreating it brings back its data, password and CA.
    whenDeleted: Retain
  tls:
    clients:
      # The name under which clients outside Kubernetes reach the load balancer. They must trust
      # the CA in the Secret orders-ca.
      dnsNames: [orders.example.com]
  auth:
    # The operator also generates the admin's password, in the Secret orders-auth.
    usersSecret: orders-users
  backup:
    location: s3://my-backups/orders
    credentialsSecret: s3
    encryptionKeySecret: backup-key
    schedule: "0 3 * * *"
    # Also archive every write, so that any moment can be restored.
    continuous: true
    keepDays: 30
    keepLast: 7
  # If the cluster is ever lost, applying this manifest again brings its data back. The first time,
  # there is no backup yet, and the cluster starts empty. The storage is that of `backup`.
  restore:
    at: latest
    ifExists: true
    # Unless the nodes' own disks have room to rebuild a restore point:
    # scratchSize: 250Gi
  rebalance:
    # Leaves disk and network bandwidth for clients during a rebalance.
    maxBytesPerSecond: 50Mi
  node:
    priorityClassName: ringkv
    resources:
      requests:
        cpu: "1"
        memory: 2Gi
      # There is no CPU limit, because throttling would only add latency. 2Gi holds the indexes of
      # about 40 million sessions in each shard. Raise it to 5Gi for 95 million.
      limits:
        memory: 2Gi
    topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
      # Prefer one storage pod per node. With DoNotSchedule, a pod would stay pending until a
      # suitable node is available.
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
        # This annotation is for AWS; other clouds have their own. It keeps the load balancer off
        # the internet, because /metrics needs no password.
        service.beta.kubernetes.io/aws-load-balancer-scheme: internal
