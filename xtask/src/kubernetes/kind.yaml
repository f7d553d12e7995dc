# The cluster of `cargo xtask kind`. As in the test cluster, each worker is in its own zone.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
    labels: { topology.kubernetes.io/zone: zone-1 }
    # With a rootless engine, the host has no route to the nodes. Each worker therefore publishes
    # every NodePort, on a port that the engine chooses.
    extraPortMappings: &node-ports
      - { containerPort: 30000, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30001, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30002, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30003, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30004, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30005, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30006, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30007, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30008, hostPort: -1, listenAddress: 127.0.0.1 }
      - { containerPort: 30009, hostPort: -1, listenAddress: 127.0.0.1 }
  - role: worker
    labels: { topology.kubernetes.io/zone: zone-2 }
    extraPortMappings: *node-ports
  - role: worker
    labels: { topology.kubernetes.io/zone: zone-3 }
    extraPortMappings: *node-ports
# The patch has no `apiVersion`, so that kind adapts it to each version of kubeadm.
kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    apiServer:
      extraArgs: { service-node-port-range: 30000-30009 }
    # These two would lose their leases and exit whenever a scenario pauses the control plane.
    controllerManager:
      extraArgs: { leader-elect: "false" }
    scheduler:
      extraArgs: { leader-elect: "false" }
