# Kvrocks without MetaMaster. docs/guides/adopt.md begins here.
apiVersion: v1
kind: Service
metadata:
  name: kvrocks
spec:
  selector: { app: kvrocks }
  ports: [{ name: redis, port: 6666 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvrocks
spec:
  serviceName: kvrocks
  selector:
    matchLabels: { app: kvrocks }
  template:
    metadata:
      labels: { app: kvrocks }
    spec:
      securityContext: { runAsUser: 999, runAsGroup: 999, fsGroup: 999 }
      containers:
        - name: kvrocks
          image: apache/kvrocks:2.14.0
          command: [kvrocks, --dir, /var/lib/kvrocks, --bind, 0.0.0.0, --log-dir, stdout]
          ports: [{ name: redis, containerPort: 6666 }]
          livenessProbe: { tcpSocket: { port: redis }, timeoutSeconds: 5 }
          readinessProbe: { exec: { command: [redis-cli, -p, "6666", ping] }, timeoutSeconds: 5 }
          volumeMounts: [{ name: storage, mountPath: /var/lib/kvrocks }]
  volumeClaimTemplates:
    - metadata: { name: storage }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
