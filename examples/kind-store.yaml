# An object store in the cluster, for tests only: its data is deleted with its pod. The bucket is the
# folder `my-bucket` of versitygw.
apiVersion: v1
kind: Secret
metadata:
  name: meta-bucket
stringData:
  AWS_ACCESS_KEY_ID: quickstart
  AWS_SECRET_ACCESS_KEY: quickstart-secret
---
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  selector:
    app: store
  ports:
    - port: 7070
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: store
spec:
  selector:
    matchLabels:
      app: store
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app: store
    spec:
      # On kind's control plane, the store outlasts the loss or the drain of a worker.
      tolerations:
        - { key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - { key: node-role.kubernetes.io/control-plane, operator: Exists }
      initContainers:
        - name: bucket
          image: versity/versitygw:v1.8.0
          command: ["mkdir", "-p", "/store/my-bucket"]
          volumeMounts:
            - name: store
              mountPath: /store
      containers:
        - name: versitygw
          image: versity/versitygw:v1.8.0
          args: ["--keep-alive", "--health", "/health", "--port", ":7070", "posix", "/store"]
          env:
            - name: ROOT_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: meta-bucket
                  key: AWS_ACCESS_KEY_ID
            - name: ROOT_SECRET_KEY
              valueFrom:
                secretKeyRef:
                  name: meta-bucket
                  key: AWS_SECRET_ACCESS_KEY
          ports:
            - containerPort: 7070
          readinessProbe:
            tcpSocket:
              port: 7070
            periodSeconds: 2
          volumeMounts:
            - name: store
              mountPath: /store
      volumes:
        - name: store
          emptyDir: {}
