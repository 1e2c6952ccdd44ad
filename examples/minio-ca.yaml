# Your own MinIO or another S3-compatible store, with a certificate of a private CA:
#   kubectl create secret generic meta-bucket --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create secret generic minio-ca --from-file=ca.crt=ca.crt
# The store must support conditional creates: exactly one of several concurrent ones may succeed. The
# sidecar checks this when it starts.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: s3://my-bucket/meta
    region: us-east-1
    endpoint: https://minio.storage.svc:9000
    credentials:
      secretRef:
        name: meta-bucket
    ca:
      secretRef:
        name: minio-ca
      key: ca.crt
  template:
    spec:
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args: ["--db", "/data/meta"]
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          ports:
            - name: rpc
              containerPort: 8080
  health:
    tcp: 127.0.0.1:8080
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 10Gi
