# The CRD and the admission policy are the only cluster-scoped objects. The watched namespace must
# already exist.
watchNamespaces: [default]
