# A master that also runs on standbys. It watches GET /v1/role of METAMASTER_URL and, on a standby,
# opens the database only as a RocksDB secondary instance. See docs/guides/hot-standby.md.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: s3://my-bucket/meta
    region: eu-central-1
    credentials:
      secretRef:
        name: meta-bucket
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
  gate: RoleAware
  health:
    tcp: 127.0.0.1:8080
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 10Gi
