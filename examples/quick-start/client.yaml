# An idle pod in which the quick start runs client.js. It uses the example master's image only
# because that has Node.js.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: client
spec:
  selector:
    matchLabels:
      app: client
  template:
    metadata:
      labels:
        app: client
    spec:
      # On kind's control plane, the client outlasts the loss or the drain of a worker.
      tolerations:
        - { key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - { key: node-role.kubernetes.io/control-plane, operator: Exists }
      terminationGracePeriodSeconds: 0
      containers:
        - name: client
          image: metamaster-kv-master:latest
          imagePullPolicy: Never
          command: ["/bin/node", "-e", "setInterval(() => {}, 1000)"]
          volumeMounts:
            - name: state
              mountPath: /state
      volumes:
        - name: state
          emptyDir: {}
