import type { Catalog } from "./catalog.ts";

/** The errors of a member's roles and elections, in alphabetical order. */
export const memberErrorCodes = {
  AcceptLossRefused: {
    kind: "conflict",
    meaning:
      "`accept-loss` has changed nothing, because this member is not waiting for the tails of lost members, or you have not confirmed that the old primary has exited.",
    remedy: "Run it on a standby whose status lists the members that it waits for.",
  },
  AcceptLossUnconfirmed: {
    kind: "transient",
    meaning: "`accept-loss` exited before the log showed whether it took effect.",
    remedy: "Check the status. If the cluster still waits, run the command again.",
  },
  AdoptionPending: {
    kind: "transient",
    meaning: "The cluster starts with the data of one member. That data is not in the bucket yet.",
    remedy:
      "Start the member that initialized the cluster, for example with `metamaster run` on the machine where `metamaster init` or `metamaster bootstrap` ran. If `bootstrap` was interrupted, stop that member and repeat the command. If that member is lost, initialize the cluster again in an empty prefix.",
  },
  AlreadyPrimary: {
    kind: "invalid",
    meaning: "The target of a switchover is already the primary.",
    remedy: "Name another member. If you name none, the primary chooses a standby.",
  },
  AlreadyRunning: {
    kind: "invalid",
    meaning: "A member was started twice in one process.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  DeadlineExceeded: {
    kind: "transient",
    meaning: "An operation did not finish within its time limit.",
    remedy: "MetaMaster retries.",
  },
  DuplicateIdentity: {
    kind: "invalid",
    meaning: "Another process writes to the log under this member's name.",
    remedy:
      "Give each member its own name and data directory. If the other process is the primary, leave it running and give this member another name.",
  },
  ElectionDiffers: {
    kind: "invalid",
    meaning:
      "The primary uses a different `election.type`, so this standby can't tell whether the primary is alive.",
    remedy:
      "Give all members the same type. To move from `Log` to `Lease`, stop the members that still use `Log`. To move from `Lease` to `Log`, use a new prefix with `bootstrap.from`.",
  },
  FailureRepeated: {
    kind: "invalid",
    meaning:
      "The member keeps failing in the same way, and has to compare its disk with the log each time.",
    remedy: "Find the first failure in the member's log output, and fix its cause.",
  },
  ImageNotPulled: {
    kind: "transient",
    meaning:
      "With `gate: HoldStart`, the standby's node doesn't have all images of the pod yet, so its master couldn't start at once.",
    remedy:
      "If this lasts, see why with `kubectl describe pod`. Check the image's name, the registry and the pull Secrets.",
  },
  InputsOutdated: {
    kind: "transient",
    meaning:
      "A Secret or ConfigMap has changed since the standby's containers read it, so its pod must be replaced first.",
    remedy:
      "The standbys replace their pods one at a time. If this lasts, check why the new pod of another standby doesn't start.",
  },
  LeadershipLost: {
    kind: "fenced",
    meaning: "This member is no longer the primary, so it can't confirm the request.",
    remedy: "Ask the new primary. `metamaster status` shows which member that is.",
  },
  LeaseForeign: {
    kind: "conflict",
    meaning: "Another program holds the Kubernetes Lease of this cluster.",
    remedy:
      "Rename the other program's Lease. MetaMaster's Lease has the cluster's name, which can't be changed once the cluster is initialized.",
  },
  LeaseNotRenewed: {
    kind: "transient",
    meaning:
      "The primary can't renew the Kubernetes Lease. It keeps accepting writes for as long as it can write to the bucket.",
    remedy: "Check the API server, this node's connection to it, and the pod's service account.",
  },
  LeaseTaken: {
    kind: "fenced",
    meaning: "This member lost the Kubernetes Lease: another member holds it, or it has no holder.",
    remedy:
      "Nothing to do. If this member is still the primary, it keeps that role by writing to the log, and takes the Lease back. Don't edit the Lease by hand.",
  },
  LeaseUnreachable: {
    kind: "transient",
    meaning: "This standby can't read or take the Kubernetes Lease, so it can't take over.",
    remedy: "Check the API server, this node's connection to it, and the pod's service account.",
  },
  LedElsewhere: {
    kind: "conflict",
    meaning:
      "The cluster in the bucket belongs to another namespace or Kubernetes cluster, or its primary does not renew this Lease.",
    remedy:
      "To try out a copy, use a new prefix with `bootstrap.from`. To move the cluster here, run the command that the status shows, and stop the members in the old location.",
  },
  LogUnread: {
    kind: "transient",
    meaning:
      "The standby has made no progress in the log for a while, so it would be slow to take over.",
    remedy: "Check its disk and its connection to the bucket.",
  },
  MasterFailed: {
    kind: "invalid",
    meaning: "The master has exited, or has failed its health checks.",
    remedy: "See the master's log.",
  },
  MasterKeepsFailing: {
    kind: "transient",
    meaning:
      "The master has failed on this member, so the member waits before it tries to become primary again.",
    remedy: "Fix the cause that the master reports.",
  },
  MasterLoadFailed: {
    kind: "invalid",
    meaning:
      "With `gate: RoleAware`, the standby's master has exited while loading its state, is stuck, or doesn't ask for its role.",
    remedy:
      "See the master's log, and restart a master that hangs. It must call `GET /v1/role` at least every 10 s, with `?loading=true` while it loads.",
  },
  MasterLoading: {
    kind: "transient",
    meaning: "The standby's master is still loading its state.",
    remedy:
      "Wait. Loading counts as finished at the master's first `GET /v1/role` without `?loading=true`.",
  },
  MasterNotHeld: {
    kind: "transient",
    meaning:
      "With `gate: HoldProcess`, the master's container is not running, or its process doesn't wait until the member is primary.",
    remedy:
      "Check with `kubectl describe pod` that the init containers finish and the master's container starts. A master that is statically linked or has file capabilities can't load MetaMaster's library. For such a master, set the container's `command` in the pod template. If an init container needs the databases, set `gate: HoldStart`.",
  },
  MasterOverloaded: {
    kind: "transient",
    meaning:
      "The master does not answer health checks, because it is busy waiting for one barrier after another.",
    remedy:
      "If clients send long pipelines of writes, use `durability: OnReply`, which needs one barrier for a whole pipeline. After ten minutes without an answer, the master counts as hung.",
  },
  MasterPaused: {
    kind: "transient",
    meaning:
      "The primary can't prove that no other member has taken over, so its master is paused until it can.",
    remedy:
      "The master continues by itself once the primary renews its leadership. If the pause lasts, check this member's connection to the bucket.",
  },
  MasterStartFailed: {
    kind: "invalid",
    meaning: "The master could not be started.",
    remedy: "Check the command after `--`, its directory and its permissions.",
  },
  MasterStarting: {
    kind: "transient",
    meaning: "The master runs, but has not passed its health check yet.",
    remedy: "If this persists, see the master's log and check the `health` settings.",
  },
  MasterStillRunning: {
    kind: "conflict",
    meaning:
      "The member can't resume after a halt, or can't start its master, because an earlier master is still running.",
    remedy:
      "Stop its process by hand or reboot the machine. A process in uninterruptible sleep exits only once its device responds.",
  },
  MasterWillNotDie: {
    kind: "transient",
    meaning:
      "The master could not be stopped, or another process holds the LOCK file of a database.",
    remedy:
      "Stop the process or reboot the machine. A process in uninterruptible sleep exits only once its device responds. Until then this member neither takes over nor confirms writes.",
  },
  MemberStopped: {
    kind: "transient",
    meaning: "The member is stopping.",
    remedy: "Ask another member, or try again when this one is running.",
  },
  NotHalted: {
    kind: "conflict",
    meaning: "The member can't be resumed, because it is not halted.",
    remedy: "Nothing to do. `metamaster status` shows its role.",
  },
  NotPrimary: {
    kind: "conflict",
    meaning: "This member is not the primary, so it can't make writes durable.",
    remedy: "Ask the primary. `metamaster status` shows which member that is.",
  },
  PeerUnreachable: {
    kind: "transient",
    meaning: "A standby can't connect to the primary, so it can't be the successor.",
    remedy: "Check the primary's `peer.address`, and that no firewall or NetworkPolicy blocks it.",
  },
  PlatformUnsupported: {
    kind: "invalid",
    meaning: "This machine can't supervise a master.",
    remedy: "Run `metamaster run` on Linux, with /proc mounted and a shell at /bin/sh.",
  },
  PromotionStalled: {
    kind: "transient",
    meaning:
      "A member claimed an epoch, but could not prepare its disk for the master within `health.startupTimeout`.",
    remedy:
      "Another member takes over if there is one. Check this member's disk and its connection to the bucket.",
  },
  ResumeReasonMismatch: {
    kind: "invalid",
    meaning:
      "The member was not resumed, because the given reason is not the one for which it halted.",
    remedy:
      "Read the reason in `metamaster status` and fix its cause. Then run `metamaster resume --reason <name>`.",
  },
  StandbyStarting: {
    kind: "transient",
    meaning:
      "The standby has not checked the bucket and read the log to its end yet, so it can't take over.",
    remedy: "Wait. If this persists, the status lists the cause.",
  },
  SwitchoverFailed: {
    kind: "transient",
    meaning: "A switchover started, but the master on the new primary is not serving.",
    remedy:
      "The cluster returns to a working member by itself. Fix the cause that the message or the target's status gives, and try again.",
  },
  SwitchoverRefused: {
    kind: "conflict",
    meaning:
      "The switchover did not start, because another one or a restore is running, the bucket lacks a backlog of writes, or no standby that could take over answers.",
    remedy: "Try again when `metamaster status` shows no running switchover and no backlog.",
  },
  TailDamaged: {
    kind: "corrupt",
    meaning: "This member's tail may lack writes that were acknowledged with `waitFor: Standby`.",
    remedy:
      "The old primary and its successor each had a tail. Start the other one of these two members. If its volume is lost too, and the old primary's process has exited, run `metamaster accept-loss`.",
  },
  TailRefused: {
    kind: "transient",
    meaning: "This member's tail accepts no more writes, so barriers wait for the bucket instead.",
    remedy: "Check the disk, and that no program changes the files in `.metamaster/tail-files`.",
  },
  TermEnded: {
    kind: "fenced",
    meaning: "This member stopped being the primary before the request was done.",
    remedy: "Ask the new primary. Writes that were not confirmed may be lost.",
  },
  UndoFailed: {
    kind: "transient",
    meaning: "A restore in place has not taken effect. The cluster keeps all its writes.",
    remedy: "Run the command again when `metamaster status` shows a primary.",
  },
  UndoRefused: {
    kind: "conflict",
    meaning: "A restore in place can't start with this target, or at this moment.",
    remedy: "Run `metamaster restore --in-place` without --yes to see the current plan.",
  },
  UndoRepeated: {
    kind: "conflict",
    meaning: "The last restore in place had the same target, so it is not done a second time.",
    remedy:
      "The error gives two values for --slot: one reverts that restore, and the other repeats it.",
  },
  UndoUnconfirmed: {
    kind: "transient",
    meaning: "The log doesn't show yet whether a restore in place has taken effect.",
    remedy:
      "Run the same command again. It never restores twice: if the first attempt has taken effect, the command says so.",
  },
  WatchdogUnavailable: {
    kind: "transient",
    meaning: "The master can't run, because its watchdog could not be started or does not answer.",
    remedy:
      "The member retries by itself. In a pod, check that the container metamaster-watchdog runs, and read its log.",
  },
  WritesUnprotected: {
    kind: "transient",
    meaning:
      "The primary acknowledges no write, because it has evidence that a failover could lose it. The message names the file or option.",
    remedy:
      "Remove the cause that the message describes. Barriers then succeed again by themselves.",
  },
} satisfies Catalog;
