# Adopts the databases of a master that has run without MetaMaster. The volume claim data-meta-0 must
# exist and contain the databases below `dataDirectory`. Start with one member, so that no empty member
# can become primary. Scale up once the resource has a `status.lastSnapshot`.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 1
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
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args: ["--db", "/data/meta"]
          ports:
            - name: rpc
              containerPort: 8080
  bootstrap:
    type: Adopt
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 10Gi
