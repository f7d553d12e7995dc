# Encrypts every connection. The operator issues the certificates and renews them. Clients must
# trust the CA in the Secret ledger-ca:
#
#   kubectl get secret ledger-ca -o jsonpath='{.data.ca\.crt}' | base64 --decode > ca.crt
#   redis-cli --tls --cacert ca.crt -h ledger --user shop --askpass
apiVersion: v1
kind: Secret
metadata:
  name: ledger-users
stringData:
  # Each line has a name, a role (read, write or admin), and one or two passwords. A role
  # such as write:1,2 confines its user to those databases, and the URL in the user's Secret, here
  # ledger-user-jobs, selects the first.
  users: |
    shop write change-me-before-you-use-it
    jobs write:1,2 change-this-one-too
    reports read change-me-as-well-please
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: ledger
spec:
  replicas: 3
  storage:
    size: 1Gi
  tls: {}
  auth:
    usersSecret: ledger-users
