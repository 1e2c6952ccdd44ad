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
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  metamaster.io/cluster: meta
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels:
              metamaster.io/cluster: meta
          maxSkew: 1
          minDomains: 2
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args:
            - --db
            - /data/meta
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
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
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  metamaster.io/cluster: meta
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels:
              metamaster.io/cluster: meta
          maxSkew: 1
          minDomains: 2
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args:
            - --db
            - /data/meta
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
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
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: master
          image: metamaster-kv-master:latest
          imagePullPolicy: Never
          args:
            - --db
            - /data/meta
            - --port
            - "8080"
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
apiVersion: metamaster.io/v1alpha1
kind: MetaMasterCluster
metadata:
  name: curvine
spec:
  replicas: 2
  bucket:
    url: s3://my-bucket/curvine
    region: eu-central-1
    credentials:
      secretRef:
        name: meta-bucket
  restoreInPlace: Forbid
  durability: Async
  template:
    spec:
      securityContext:
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: master
          image: docker.io/curvine:latest
          workingDir: /data
          command:
            - /app/curvine/lib/curvine-server
          args:
            - --service
            - master
            - --conf
            - /etc/curvine/curvine-cluster.toml
          env:
            - name: ORPC_BIND_HOSTNAME
              value: 0.0.0.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
          ports:
            - name: rpc
              containerPort: 8995
            - name: web
              containerPort: 9001
          volumeMounts:
            - name: config
              mountPath: /etc/curvine
      volumes:
        - name: config
          configMap:
            name: curvine-master
  health:
    tcp: 127.0.0.1:8995
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 100Gi
---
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
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args:
            - --db
            - /data/meta
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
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
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: master
          image: metamaster-kv-master:latest
          imagePullPolicy: IfNotPresent
          args:
            - --db
            - /data/meta
            - --port
            - "8080"
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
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
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args:
            - --db
            - /data/meta
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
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
---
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
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  metamaster.io/cluster: meta
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels:
              metamaster.io/cluster: meta
          maxSkew: 1
          minDomains: 2
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: master
          image: registry.example.com/my-master:1.0
          args:
            - --db
            - /data/meta
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
          ports:
            - name: rpc
              containerPort: 8080
  health:
    tcp: 127.0.0.1:8080
  volumeClaimTemplate:
    spec:
      storageClassName: gp2
      resources:
        requests:
          storage: 10Gi
---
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
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
      containers:
        - name: master
          image: my-master
          command:
            - my-master
            - --db
            - /data/meta
          ports:
            - name: client
              containerPort: 8080
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            seccompProfile:
              type: RuntimeDefault
  volumeClaimTemplate:
    spec:
      resources:
        requests:
          storage: 10Gi
