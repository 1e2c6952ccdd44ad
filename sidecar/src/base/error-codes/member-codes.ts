import type { Catalog } from "./catalog.ts";

/** The errors of a member's roles and elections, in alphabetical order. */
export const memberErrorCodes = {
  AcceptLossRefused: {
    kind: "conflict",
    meaning: "`accept-loss` has changed nothing, because this member doesn't wait for tails.",
    remedy: "Run it on a standby whose status names the members that it waits for.",
  },
  AcceptLossUnconfirmed: {
    kind: "transient",
    meaning: "`accept-loss` has ended before the log showed its outcome.",
    remedy: "Check the status. If the cluster still waits, run the command again.",
  },
  AdoptionPending: {
    kind: "transient",
    meaning: "The cluster starts with the data of one member. That data is not in the bucket yet.",
    remedy:
      "Start the member that founded the cluster, for example with `metamaster run` on the machine where `metamaster init` or `metamaster bootstrap` ran. If `bootstrap` was interrupted, stop that member and run it again. If it is lost, found the cluster again in an empty prefix.",
  },
  AlreadyPrimary: {
    kind: "invalid",
    meaning: "The target of a switchover is already the primary.",
    remedy: "Name another member, or no member to let the first standby take over.",
  },
  AlreadyRunning: {
    kind: "invalid",
    meaning: "A member was started twice in one process.",
    remedy: "This is a bug in MetaMaster. Please report it with the log.",
  },
  DeadlineExceeded: {
    kind: "transient",
    meaning: "A step took too long.",
    remedy: "MetaMaster retries.",
  },
  DuplicateIdentity: {
    kind: "invalid",
    meaning: "Another process writes to the log under this member's name.",
    remedy:
      "Give each member its own name and data directory. If the other process is the primary, leave it running and change this one.",
  },
  ElectionDiffers: {
    kind: "invalid",
    meaning:
      "The primary has another `election.type`, so this standby can't tell whether it is alive.",
    remedy:
      "Give all members the same type. To move from `Log` to `Lease`, stop the members with `Log`. In the other direction, use a new prefix with `bootstrap.from`.",
  },
  FailureRepeated: {
    kind: "invalid",
    meaning: "The member has compared its disk with the log again and again for the same reason.",
    remedy: "The member's log has the first failure. Fix its cause.",
  },
  LeadershipLost: {
    kind: "fenced",
    meaning: "This member is no longer the primary, so it can't confirm the request.",
    remedy: "Ask the new primary. `metamaster status` names it.",
  },
  LeaseForeign: {
    kind: "conflict",
    meaning: "Another program holds the Kubernetes Lease of this cluster.",
    remedy:
      "Rename the other program's Lease, or give `cluster` another name on all members: the Lease has the cluster's name.",
  },
  LeaseNotRenewed: {
    kind: "transient",
    meaning:
      "The primary can't renew the Kubernetes Lease. It takes writes for as long as it can write to the bucket.",
    remedy: "Check the API server, this node's connection to it, and the pod's service account.",
  },
  LeaseTaken: {
    kind: "fenced",
    meaning: "This member lost the Kubernetes Lease: another member holds it, or it has no holder.",
    remedy:
      "Nothing to do. A primary continues by the log and takes the Lease back. Don't edit the Lease by hand.",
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
      "For a trial, use a new prefix with `bootstrap.from`. To move the cluster here, run the command in the status, and stop the members there.",
  },
  LogUnread: {
    kind: "transient",
    meaning:
      "The standby has not completed a read of the log for a while, so it would be slow to take over.",
    remedy:
      "If it is not downloading large tables, check its disk and its connection to the bucket.",
  },
  MasterFailed: {
    kind: "invalid",
    meaning: "The master has ended, or has failed its health checks.",
    remedy: "See the master's log.",
  },
  MasterKeepsFailing: {
    kind: "transient",
    meaning: "The master has failed on this member, which waits before it claims again.",
    remedy: "Fix the cause that the master names.",
  },
  MasterLoadFailed: {
    kind: "invalid",
    meaning:
      "With `gate: RoleAware`, the standby's master has ended while it loaded, is stuck, or doesn't ask for its role.",
    remedy:
      "See the master's log, and restart a master that hangs. It must call `GET /v1/role` at least every 10 s, with `?loading=true` while it loads.",
  },
  MasterLoading: {
    kind: "transient",
    meaning: "The standby's master still loads its state.",
    remedy: "Wait. The load ends with the master's first `GET /v1/role` without `?loading=true`.",
  },
  MasterNotHeld: {
    kind: "transient",
    meaning:
      "With `gate: HoldProcess`, the master's container is not running, or its process doesn't wait until the member is primary.",
    remedy:
      "Check with `kubectl describe pod` that the init containers end and the master's container starts. If its program loads no library, because it is statically linked or has file capabilities, add its `command` to the template. If an init container needs the databases, set `gate: HoldStart`.",
  },
  MasterOverloaded: {
    kind: "transient",
    meaning: "The master answers no health check, because it waits for one barrier after another.",
    remedy:
      "If clients send long pipelines of writes, use `durability: OnReply`, which needs one barrier for a whole pipeline. After ten minutes without an answer, the master counts as hung.",
  },
  MasterStartFailed: {
    kind: "invalid",
    meaning: "The master could not be started.",
    remedy: "Check the command after `--`, its directory and its permissions.",
  },
  MasterStarting: {
    kind: "transient",
    meaning: "The master runs, but has not passed its health check yet.",
    remedy: "If this lasts, see the master's log and check `health`.",
  },
  MasterStillRunning: {
    kind: "conflict",
    meaning:
      "The member can't resume or start its master, because an earlier master is still running.",
    remedy:
      "Stop its process by hand or reboot the machine. A process in uninterruptible sleep ends only once its device responds.",
  },
  MasterWillNotDie: {
    kind: "transient",
    meaning:
      "The master could not be stopped, or another process holds the LOCK file of a database.",
    remedy:
      "Stop the process or reboot the machine. A process in uninterruptible sleep ends only once its device responds. Until then this member neither takes over nor confirms writes.",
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
    remedy: "Ask the primary. `metamaster status` names it.",
  },
  PeerUnreachable: {
    kind: "transient",
    meaning: "A standby can't connect to the primary, so it can't be the successor.",
    remedy: "Check the primary's `peer.address`, and that no firewall or NetworkPolicy blocks it.",
  },
  PlatformUnsupported: {
    kind: "invalid",
    meaning: "This machine can't supervise a master.",
    remedy: "Run `metamaster run` on Linux, with /proc mounted.",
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
    meaning: "The member is halted for a different reason.",
    remedy:
      "Read the reason in `metamaster status` and fix its cause. Then run `metamaster resume --reason <name>`.",
  },
  StandbyStarting: {
    kind: "transient",
    meaning:
      "The standby has not checked the bucket and read the log to its end yet, so it can't take over.",
    remedy: "Wait. If this lasts, the status lists the cause.",
  },
  SwitchoverFailed: {
    kind: "transient",
    meaning: "A switchover started, but the new master does not serve.",
    remedy:
      "The cluster returns to a working member by itself. Fix the cause that the message or the target's status gives, and try again.",
  },
  SwitchoverRefused: {
    kind: "conflict",
    meaning: "Another switchover is running, or no standby answers that could take over.",
    remedy: "Try again when `metamaster status` shows no running switchover.",
  },
  TailDamaged: {
    kind: "corrupt",
    meaning: "This member's tail may lack writes that were acknowledged with `waitFor: Standby`.",
    remedy:
      "Start the other member that has a tail. If its volume is lost too, run `metamaster accept-loss`.",
  },
  TailRefused: {
    kind: "transient",
    meaning: "This member's tail takes no more writes, so barriers wait for the bucket.",
    remedy: "Check the disk, and that no program changes `.metamaster/tail`.",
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
    remedy: "The error names the slot that takes it back, and the slot that repeats it.",
  },
  UndoUnconfirmed: {
    kind: "transient",
    meaning: "The log doesn't show yet whether a restore in place takes effect.",
    remedy:
      "Run the same command again. It never restores twice: if the first one has taken effect, it says so.",
  },
  WatchdogUnavailable: {
    kind: "transient",
    meaning: "The master can't run, because its watchdog could not be started or does not answer.",
    remedy:
      "The member retries by itself. In a pod, check that the container metamaster-watchdog runs, and read its log.",
  },
} satisfies Catalog;
