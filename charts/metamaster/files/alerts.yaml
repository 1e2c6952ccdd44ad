# templates/prometheusrule.yaml makes a PrometheusRule of these. Each alert has a section in docs/runbooks/README.md.
# `make docs` makes examples/prometheus/alerts.yaml of them, for members without Kubernetes. There
# `plainExpr` replaces an `expr` that needs the operator's metrics, and `false` leaves the alert out.
groups:
  - name: metamaster-cluster
    rules:
      - alert: MetaMasterNoPrimary
        expr: |-
          sum by (namespace, metamaster_cluster) (metamaster_role{role="Primary"}) == 0
            or (
              max by (namespace, metamaster_cluster) (metamaster_cluster_condition{condition="PrimaryElected"}) == 0
                and on (namespace, metamaster_cluster) metamaster_cluster_members_desired > 0
                unless on (namespace, metamaster_cluster) metamaster_role{role="Primary"} == 1
            )
        plainExpr: |-
          count by (metamaster_cluster) (up{metamaster_cluster!=""})
            unless on (metamaster_cluster) metamaster_role{role="Primary"} == 1
        for: 1m
        severity: critical
        summary: "{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} has no primary."
        description: "No member has been primary for a minute. The service is down."
      - alert: MetaMasterServiceDown
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_serving) == 0
            and on (namespace, metamaster_cluster) metamaster_cluster_members_desired > 0
            unless on (namespace, metamaster_cluster) ALERTS{alertname="MetaMasterNoPrimary", alertstate="firing"}
        plainExpr: |-
          max by (metamaster_cluster) (
            metamaster_problem{source=~"Master|Proxy", severity="Error"} == 1
              and on (instance) metamaster_role{role="Primary"} == 1
          )
        for: 1m
        severity: critical
        summary: "Clients of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} can't write."
        description: "Clients have not been able to write for a minute. The status says why."
      - alert: MetaMasterTwoPrimaries
        expr: |-
          sum by (namespace, metamaster_cluster) (metamaster_role{role="Primary"}) > 1
        for: 2m
        severity: critical
        summary:
          "{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} has {{ $value }} members that
          report to be primary."
        description:
          "Only one of them can make writes durable. The other one serves old data, and its writes
          are lost."
      - alert: MetaMasterNoStandby
        expr: |-
          (
            sum by (namespace, metamaster_cluster) (metamaster_role{role=~"Primary|Standby"}) < 2
              and on (namespace, metamaster_cluster) count by (namespace, metamaster_cluster) (metamaster_slot) > 1
          )
            or (
              max by (namespace, metamaster_cluster) (metamaster_cluster_members_ready) < 2
                and on (namespace, metamaster_cluster) metamaster_cluster_members_desired > 1
            )
        plainExpr: |-
          count by (metamaster_cluster) (up{metamaster_cluster!=""}) > 1
            and on (metamaster_cluster) metamaster_role{role="Primary"} == 1
            unless on (metamaster_cluster) metamaster_role{role="Standby"} == 1
        for: 15m
        severity: warning
        summary: "{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} has no standby."
        description: "If the primary fails now, another member must first catch up with the bucket."
      - alert: MetaMasterFailoversFrequent
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_epoch)
            - max by (namespace, metamaster_cluster) (metamaster_epoch offset 1h) > 5
        for: 0m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} changed its primary {{ $value }}
          times in the last hour."
        description:
          "Each change interrupts writes for a few seconds. Rollouts and planned switchovers count
          too."
      - alert: MetaMasterStandbyBehind
        expr: |-
          metamaster_slot
            < on (namespace, metamaster_cluster) group_left ()
          max by (namespace, metamaster_cluster) (metamaster_slot offset 10m)
        for: 5m
        severity: warning
        summary: "{{ $labels.namespace }}/{{ $labels.pod }} is more than ten minutes behind."
        description: "A failover to this member takes as long as it needs to catch up."
      - alert: MetaMasterNotReady
        expr: |-
          (
            max by (namespace, metamaster_cluster) (metamaster_cluster_condition{condition="Ready"}) == 0
              unless on (namespace, metamaster_cluster) metamaster_cluster_members_desired == 0
          )
            or max by (namespace, metamaster_cluster) (metamaster_cluster_members_ready)
              < max by (namespace, metamaster_cluster) (metamaster_cluster_members_desired)
            or max by (namespace, metamaster_cluster) (metamaster_cluster_condition{condition="Degraded"}) == 1
        plainExpr: |-
          max by (metamaster_cluster) (up{metamaster_cluster!=""} == 0 or metamaster_problem{severity="Error"} == 1)
        for: 30m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} has been degraded for 30
          minutes."
        description:
          "A member is missing or fails, or a change can't be applied. The service may still be up.
          The status says why."
      - alert: MetaMasterOperatorDown
        expr: |-
          absent(metamaster_operator_leader == 1)
        plainExpr: false
        for: 15m
        severity: warning
        summary: "No MetaMaster operator has been active for 15 minutes."
        description:
          "Clusters keep running and fail over on their own. But changes aren't applied, lost pods
          aren't replaced, draining a primary's node blocks, and the status is outdated."
  - name: metamaster-successor
    rules:
      - alert: MetaMasterWaitingForTails
        expr: |-
          max by (namespace, metamaster_cluster, members) (metamaster_cluster_waits_for) == 1
            or on (namespace, metamaster_cluster) max by (namespace, metamaster_cluster) (metamaster_waiting_for_tails) == 1
        plainExpr: |-
          max by (metamaster_cluster) (metamaster_waiting_for_tails) == 1
        for: 1m
        severity: critical
        summary:
          '{{ $labels.namespace }}/{{ $labels.metamaster_cluster }} waits for {{ or $labels.members
          "its last primary or successor" }}.'
        description:
          "Their volumes may have the only copies of acknowledged writes, so no other member takes
          over. Bring one of them back, and don't delete their volumes. A silent primary may still
          serve."
      - alert: MetaMasterSuccessorNotReady
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_successor_ready) == 0
            unless on (namespace, metamaster_cluster) metamaster_cluster_members_ready < 2
            unless on (namespace, metamaster_cluster) metamaster_cluster_waits_for
        plainExpr: |-
          max by (metamaster_cluster) (metamaster_has_successor == 0 or metamaster_successor_has_tails == 0)
            and on (metamaster_cluster) metamaster_role{role="Standby"} == 1
        for: 15m
        severity: warning
        summary:
          "The successor of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} is missing or
          badly placed."
        description:
          "A failover or each write takes longer, or the loss of a zone would stop the cluster. The
          status says why."
      - alert: MetaMasterSuccessorUnstable
        expr: |-
          metamaster_grant_age_max_seconds > 0.4 * metamaster_failover_detection_seconds
            or increase(metamaster_successor_drops_total[30m]) > 10
        for: 10m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.pod }} and its successor often answer each other late."
        description: "A sidecar stalls, or the network is slow. A little more pauses the master."
  - name: metamaster-durability
    rules:
      - alert: MetaMasterWritesNotDurable
        expr: |-
          metamaster_durable_lag_seconds > 60 unless metamaster_successor_lag_seconds <= 60
        for: 2m
        severity: critical
        summary:
          "{{ $labels.namespace }}/{{ $labels.pod }} has writes that are not in the bucket after {{
          $value | humanizeDuration }}."
        description:
          "A master that waits for the barrier acknowledges no writes. A master that doesn't would
          lose these writes in a failover."
      - alert: MetaMasterWritesOnTwoDisks
        expr: |-
          metamaster_backlog_age_seconds > 60
        for: 0m
        severity: warning
        summary:
          "Writes of {{ $labels.namespace }}/{{ $labels.pod }} have been on two disks only for {{
          $value | humanizeDuration }}."
        description:
          'The bucket is unavailable or far behind, so keep the primary and its successor running.
          Writes continue while the backlog has room.{{ with printf
          "metamaster_backlog_room_seconds{instance=%q}" $labels.instance | query }} At the present
          rate, the room lasts for {{ . | first | value | humanizeDuration }}.{{ end }}'
      - alert: MetaMasterWritesUnprotected
        expr: |-
          metamaster_acknowledged_writes_durable == 0
        for: 5m
        severity: warning
        summary:
          "Writes that the master of {{ $labels.namespace }}/{{ $labels.pod }} acknowledges can be
          lost."
        description:
          "`durability` is `OnSync` or `OnReply`, but it is not in force. The status says why."
      - alert: MetaMasterBucketFailing
        expr: |-
          sum by (namespace, metamaster_cluster, pod) (rate(metamaster_bucket_retries_total[5m]))
            / sum by (namespace, metamaster_cluster, pod) (rate(metamaster_bucket_requests_total[5m])) > 0.2
        for: 5m
        severity: warning
        summary:
          "{{ $value | humanizePercentage }} of the bucket requests of {{ $labels.namespace }}/{{
          $labels.pod }} fail."
        description:
          "The sidecar retries them. Meanwhile, new writes are on two disks only, or wait."
      - alert: MetaMasterBarrierSlow
        expr: |-
          histogram_quantile(0.99, sum by (namespace, metamaster_cluster, le) (rate(metamaster_barrier_duration_seconds_bucket[5m]))) > 2.5
        for: 10m
        severity: warning
        summary:
          "Barriers of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} take more than 2.5
          s."
        description: "1 % of the acknowledged writes wait longer than that for the bucket."
      - alert: MetaMasterRetainedFilesGrowing
        expr: |-
          metamaster_retained_bytes > 4 * 1024 * 1024 * 1024
        for: 5m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.pod }} retains {{ $value | humanize1024 }}B of WAL
          files that are not in the bucket yet."
        description:
          "The master writes faster than the bucket accepts. Above wal.maxRetained (8 GiB by
          default) the sidecar drops these files and uploads a checkpoint instead."
      - alert: MetaMasterCheckpointOld
        expr: |-
          metamaster_snapshot_age_seconds > 3600
        for: 10m
        severity: warning
        summary:
          "The last checkpoint of {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value |
          humanizeDuration }} old."
        description: "A new member must replay everything since then, and the log can't be trimmed."
      - alert: MetaMasterReplayLong
        expr: |-
          metamaster_predicted_replay_seconds > 20
        for: 15m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.pod }} would need {{ $value | humanizeDuration }} to
          open its databases."
        description:
          "Every failover takes that much longer. Checkpoints are too rare for this write load."
  - name: metamaster-member
    rules:
      - alert: MetaMasterHalted
        expr: |-
          metamaster_halted == 1
        for: 0m
        severity: critical
        summary: "{{ $labels.namespace }}/{{ $labels.pod }} has halted: {{ $labels.reason }}."
        description: "It can't continue safely on its own and waits for your decision."
      - alert: MetaMasterMemberStuck
        expr: |-
          max by (namespace, metamaster_cluster, pod, role) (metamaster_role{role=~"Syncing|Promoting|Fencing"}) == 1
        for: 30m
        severity: warning
        summary:
          "{{ $labels.namespace }}/{{ $labels.pod }} has been {{ $labels.role }} for 30 minutes."
        description: "It is neither primary nor a usable standby."
      - alert: MetaMasterDataQuarantined
        expr: |-
          increase(metamaster_quarantines_total[1h]) > 0
            or (metamaster_quarantines_total > 0 unless metamaster_quarantines_total offset 1h)
        for: 0m
        severity: warning
        summary: "{{ $labels.namespace }}/{{ $labels.pod }} moved diverged data to quarantine."
        description:
          "The member had writes that never reached the bucket. The report in the quarantine
          directory lists them."
      - alert: MetaMasterDataDamaged
        expr: |-
          metamaster_damaged_files > 0
            or metamaster_damaged_objects > 0
            or increase(metamaster_repaired_files_total[1h]) > 0
        for: 0m
        severity: warning
        summary: "{{ $labels.namespace }}/{{ $labels.pod }} has found damaged data."
        description:
          "The member's disk, or the bucket, has returned wrong bytes. Members replace a damaged
          copy by an intact one, but more of them may follow."
      - alert: MetaMasterObjectsLost
        expr: |-
          increase(metamaster_lost_objects_total[1h]) > 0
            or (metamaster_lost_objects_total > 0 unless metamaster_lost_objects_total offset 1h)
        for: 0m
        severity: critical
        summary: "The bucket of {{ $labels.namespace }}/{{ $labels.pod }} has lost objects."
        description:
          "The primary re-creates them from its disk and acknowledges no write until then. Find out
          what deletes objects."
      - alert: MetaMasterPrimaryWithoutLease
        expr: |-
          metamaster_primary_without_lease == 1
        plainExpr: false
        for: 2m
        severity: warning
        summary: "The primary {{ $labels.namespace }}/{{ $labels.pod }} can't renew its Lease."
        description:
          "Only the log keeps it alive. It takes writes, but probably no standby can take over."
      - alert: MetaMasterMasterRestarting
        expr: |-
          increase(metamaster_master_restarts_total[30m]) > 3
        for: 0m
        severity: warning
        summary:
          "The master of {{ $labels.namespace }}/{{ $labels.pod }} restarted {{ $value | humanize }}
          times in 30 minutes."
        description: "It crashes or fails its health check."
  - name: metamaster-backup
    rules:
      - alert: MetaMasterBackupFailed
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_run_failing{run="backup"}) == 1
        plainExpr: false
        for: 10m
        severity: warning
        summary: "The backup of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} fails."
        description: "The last run has failed or can't start. status.backup says why."
      - alert: MetaMasterBackupMissed
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_run_due_timestamp_seconds{run="backup"}) < time()
            unless on (namespace, metamaster_cluster) ALERTS{alertname="MetaMasterBackupFailed", alertstate="firing"}
        plainExpr: false
        for: 5m
        severity: warning
        summary: "A backup of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} is overdue."
        description: "No backup has succeeded in time. status.backup says why."
      - alert: MetaMasterDrillFailed
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_run_failing{run="drill"}) == 1
        plainExpr: false
        for: 10m
        severity: warning
        summary: "The drill of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} fails."
        description: "The newest backup may be unusable. status.drill says why."
      - alert: MetaMasterDrillMissed
        expr: |-
          max by (namespace, metamaster_cluster) (metamaster_cluster_run_due_timestamp_seconds{run="drill"}) < time()
            unless on (namespace, metamaster_cluster) ALERTS{alertname="MetaMasterDrillFailed", alertstate="firing"}
        plainExpr: false
        for: 5m
        severity: warning
        summary: "A drill of {{ $labels.namespace }}/{{ $labels.metamaster_cluster }} is overdue."
        description: "No drill has succeeded by the deadline in status.drill.dueBy."
