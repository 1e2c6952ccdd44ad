# S3 without a Secret. The pods use the ServiceAccount `meta`, which has the name of the resource. On
# EKS, its IAM role must trust system:serviceaccount:<namespace>:meta and have the permissions of
# docs/guides/bucket.md#amazon-s3.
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
      # A new EKS cluster has no default class. `kubectl get storageclass` lists yours.
      storageClassName: gp2
      resources:
        requests:
          storage: 10Gi
