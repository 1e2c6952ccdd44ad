# Lets a master open its databases without MetaMaster (docs/guides/from-a-statefulset.md). A stopped
# member has an empty directory in the place of each LOCK file. Run this only after the
# MetaMasterCluster is deleted, with the master's user and any image that has `find`.
apiVersion: batch/v1
kind: Job
metadata:
  name: kvrocks-unlock
spec:
  ttlSecondsAfterFinished: 60
  template:
    spec:
      restartPolicy: Never
      securityContext: { runAsUser: 999, runAsGroup: 999, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: unlock
          image: apache/kvrocks:2.14.0
          command: [sh, -ec]
          # With its old state, a member that returns would take the master's new writes for damage.
          args:
            - |
              mkdir -p /volume/.metamaster
              find /volume/.metamaster -mindepth 1 -maxdepth 1 ! -name quarantine -exec rm -rf {} +
              find /volume -name lost+found -prune -o -type d -name LOCK -prune -exec rmdir {} +
          securityContext:
            { runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: volume, mountPath: /volume }]
      volumes:
        - name: volume
          persistentVolumeClaim: { claimName: storage-kvrocks-0 }
