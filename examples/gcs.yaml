# Google Cloud Storage with workload identity. The Google service account needs the role
# roles/storage.objectUser on the bucket. Grant roles/iam.workloadIdentityUser on the account to
# <project>.svc.id.goog[<namespace>/meta].
#
# To use a key file instead, store it as credentials.json in a Secret and set
# `bucket.credentials.secretRef`.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: gs://my-bucket/meta
  serviceAccount:
    annotations:
      iam.gke.io/gcp-service-account: metamaster@my-project.iam.gserviceaccount.com
  template:
    spec:
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      # Each member needs a node of its own, in at least two zones. An autoscaler adds nodes only
      # for such a requirement, and not for the operator's preference.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { metamaster.io/cluster: meta } }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector: { matchLabels: { metamaster.io/cluster: meta } }
          maxSkew: 1
          minDomains: 2 # Remove this line if all your nodes are in one zone.
          whenUnsatisfiable: DoNotSchedule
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
