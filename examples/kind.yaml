# Like quickstart.yaml, but with the store of kind-store.yaml. quick-start/up.sh applies both.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: s3://my-bucket/meta
    region: us-east-1
    endpoint: http://store.default.svc:7070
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
          image: metamaster-kv-master:latest
          imagePullPolicy: Never
          args: ["--db", "/data/meta", "--port", "8080"]
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          ports:
            - name: http
              containerPort: 8080
  health:
    http: http://127.0.0.1:8080/healthz
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 1Gi
