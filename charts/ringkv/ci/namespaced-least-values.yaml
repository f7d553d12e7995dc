# Creates no cluster-scoped objects. For users who are limited to namespaces, after an administrator
# has installed the CRD.
watchNamespaces: [default]
crds:
  enabled: false
admissionPolicy:
  enabled: false
