# Excludes a cluster from Istio and Linkerd in a meshed namespace. Replicas connect to each other by
# pod IP on ports that no Service lists, and strict mutual TLS rejects such connections.
#
# Clients in the mesh still reach the routers, without the mesh's encryption. Use spec.tls instead,
# as in tls.yaml.
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: unmeshed
spec:
  replicas: 3
  storage:
    size: 1Gi
  node:
    labels:
      # Istio with sidecars.
      sidecar.istio.io/inject: "false"
      # Istio in ambient mode.
      istio.io/dataplane-mode: none
    annotations:
      linkerd.io/inject: disabled
  router:
    labels:
      sidecar.istio.io/inject: "false"
      istio.io/dataplane-mode: none
    annotations:
      linkerd.io/inject: disabled
  # Jobs do not inherit the routers' labels. Repeat them under `backup` and `restore`:
  #
  # backup:
  #   labels:
  #     sidecar.istio.io/inject: "false"
  #     istio.io/dataplane-mode: none
  #   annotations:
  #     linkerd.io/inject: disabled
