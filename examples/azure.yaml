# Azure Blob Storage with a workload identity of AKS. The managed identity needs the role
# Storage Blob Data Contributor on the container, and a federated credential for the subject
# system:serviceaccount:<namespace>:meta. The operator adds the label that AKS needs to the pods.
#
# To use an account key or a SAS instead, store it as AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN
# in a Secret and set `bucket.credentials.secretRef`.
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: meta
spec:
  replicas: 3
  bucket:
    url: az://myaccount.blob.core.windows.net/my-container/meta
  serviceAccount:
    annotations:
      azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000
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
