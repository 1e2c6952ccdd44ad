# Certificates for spec.sidecar.tls by cert-manager: a CA of its own, the certificate of the cluster
# `meta` in the namespace `storage`, and the client certificate of the operator and Prometheus.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
  namespace: cert-manager
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: metamaster-ca
  namespace: cert-manager
spec:
  isCA: true
  commonName: metamaster-ca
  secretName: metamaster-ca
  duration: 87600h
  # A renewed CA with the same key stays valid for the certificates that it has signed.
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Never
  issuerRef:
    name: self-signed
---
# Anyone who can create Certificates in any namespace can get a client certificate from this issuer.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: metamaster-ca
spec:
  ca:
    secretName: metamaster-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: meta-tls
  namespace: storage
spec:
  secretName: meta-tls
  # An adopted cluster also needs "*.meta-members.storage.svc".
  dnsNames: ["*.meta.storage.svc"]
  usages: [server auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    kind: ClusterIssuer
    name: metamaster-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: metamaster-client
  namespace: metamaster-system
spec:
  secretName: metamaster-client
  commonName: metamaster-operator
  usages: [client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    kind: ClusterIssuer
    name: metamaster-ca
