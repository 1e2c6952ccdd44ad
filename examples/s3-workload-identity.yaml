# S3 without a Secret. The pods use the ServiceAccount `meta`, which has the name of the resource. On
# EKS, its IAM role must trust system:serviceaccount:<namespace>:meta and have the permissions of
# docs/guides/s3.md.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: s3://my-bucket/meta
    region: eu-central-1
  serviceAccount:
    annotations:
      eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/meta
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
