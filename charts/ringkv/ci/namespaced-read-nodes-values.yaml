# Write access to one namespace, plus the cluster-wide read access that self-healing needs.
watchNamespaces: [default]
rbac:
  readNodes: true
