# Takes both certificates from cert-manager. The operator checks each Secret that cert-manager
# writes, and then copies it to the pods.
#
# The names below are for the namespace `default`. If you already have an issuer, omit the first
# three objects. The internal certificate needs an issuer that fills in ca.crt, which ACME does not.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: payments-root
spec:
  isCA: true
  commonName: payments root CA
  secretName: payments-root
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # If renewing the root changed its key, clients would reject the routers' next certificate.
    rotationPolicy: Never
  issuerRef:
    name: self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: payments
spec:
  ca:
    secretName: payments-root
---
# The certificate that routers present to clients.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: payments-clients
spec:
  secretName: payments-clients
  dnsNames:
    - payments
    - payments.default
    - payments.default.svc
    - payments.default.svc.cluster.local
  usages: [digital signature, server auth]
  privateKey:
    algorithm: ECDSA
  issuerRef:
    name: payments
---
# The certificate with which the cluster's pods and the operator authenticate to each other. Its
# name must be <cluster>.<namespace>.ringkv.internal, and it needs both usages.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: payments-peers
spec:
  secretName: payments-peers
  dnsNames: [payments.default.ringkv.internal]
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
  issuerRef:
    name: payments
---
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: payments
spec:
  replicas: 3
  storage:
    size: 1Gi
  tls:
    clients:
      secretName: payments-clients
    internal:
      secretName: payments-peers
