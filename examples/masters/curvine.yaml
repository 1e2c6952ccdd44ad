# The master of Curvine (https://github.com/CurvineIO/curvine), without its Raft group. Workers and
# clients need the section `client` below. This file is for `kubectl apply`. If you already run
# Curvine's chart, follow docs/guides/adopt.md#a-raft-group instead.
#
# Curvine replies first, and writes to its journal about 10 ms later (writer_flush_batch_ms), or more
# on a busy machine. It doesn't write the rest when it is stopped. So a failover or a switchover can
# lose the writes of the last milliseconds, just as a change of leader in its Raft group does.
# OnReply can't prevent that in a failover, and would slow every client down.
apiVersion: v1
kind: ConfigMap
metadata:
  name: curvine-master
data:
  curvine-cluster.toml: |
    format_master = false # true deletes the metadata at each start
    [master]
    meta_dir = "meta"
    log = { level = "info", log_dir = "stdout", file_name = "master.log" }
    [journal]
    journal_dir = "journal"
    # A group of one, which elects itself within a second. "localhost" fits every member.
    journal_addrs = [{ id = 1, hostname = "localhost", port = 8996 }]
    raft_tick_interval_ms = 20
    retry_interval_secs = 0 # otherwise nothing is journaled for 10 s after each start
    snapshot_entries = 100000 # limits how much of the journal a start replays
    [client]
    master_addrs = [{ hostname = "curvine-primary", port = 8995 }]
    # By default a client waits 2 minutes for a reply from a machine that is lost.
    rpc_timeout_ms = 5000
    conn_timeout_ms = 2000
    rpc_retry_max_sleep_ms = 1000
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
  restoreInPlace: Forbid # keep this default, because the workers' blocks don't go back (docs/operations/backups.md#masters-with-data-nodes)
  durability: Async # Curvine replies before it writes, so holding back its replies protects nothing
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
          image: docker.io/curvine:latest # build it with curvine-docker/deploy
          workingDir: /data
          command: ["/app/curvine/lib/curvine-server"]
          args: ["--service", "master", "--conf", "/etc/curvine/curvine-cluster.toml"]
          env:
            - name: ORPC_BIND_HOSTNAME # otherwise the master listens on localhost only
              value: 0.0.0.0
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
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
