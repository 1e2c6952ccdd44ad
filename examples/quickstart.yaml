# The example master (examples/kv-master) with three members. The bucket and its Secret must exist:
#   kubectl create secret generic meta-bucket --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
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
      # The sidecar runs as the same user, so it needs no capabilities.
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: master
          # docker build -t metamaster-kv-master --target kv-master .
          image: metamaster-kv-master:latest
          imagePullPolicy: IfNotPresent
          # The master listens on loopback. The Service meta-primary leads to it through a proxy,
          # which holds back each reply until the writes are durable.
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
          storage: 10Gi
