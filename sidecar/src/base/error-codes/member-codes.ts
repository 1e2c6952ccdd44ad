import type { ErrorCodes } from "./error-code.ts";

/** Alphabetical. */
export const memberErrorCodes: ErrorCodes = {
  AdoptionPending: {
    kind: "transient",
    meaning:
      "The cluster starts with existing databases. They are not in the bucket yet, and this member has none.",
    remedy:
      "Nothing to do while the member that has them runs. If it is lost, start the cluster with an empty prefix and another copy of the databases.",
  },
  AlreadyRunning: {
    kind: "invalid",
    meaning: "A member was started twice in one process.",
    remedy: "This is a bug in MetaMaster. Please report it with the log.",
  },
  DeadlineExceeded: {
    kind: "transient",
    meaning: "A step took too long.",
    remedy: "MetaMaster retries. The message names the step.",
  },
  DuplicateIdentity: {
    kind: "invalid",
    meaning: "Another process writes to the log under this member's name.",
    remedy:
      "Stop the other process and give each member its own name and data directory. Then run `metamaster resume --reason DuplicateIdentity`.",
  },
  ElectionDiffers: {
    kind: "invalid",
    meaning:
      "The primary has another `election.type`, so this standby can't tell whether it is alive.",
    remedy:
      "Give all members the same type. To [change it](../operations/upgrade.md#settings-that-all-members-share), stop the members with the old one.",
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
      "The Lease has the cluster's name. Rename the other program's Lease, or give `cluster` another name on all members.",
  },
  LeaseTaken: {
    kind: "fenced",
    meaning: "This member lost the Kubernetes Lease: another member holds it, or it has no holder.",
    remedy:
      "Nothing to do after a failover. If no member took over, the Lease was edited by hand: leave it to the members.",
  },
  LedElsewhere: {
    kind: "conflict",
    meaning:
      "The prefix in the bucket is in use by another Kubernetes cluster, or by another `MetaMasterCluster`, whose primary is alive.",
    remedy:
      "Give this cluster a prefix of its own. To move the cluster here, stop the other one: a standby takes over two leases later.",
  },
  MasterNotHeld: {
    kind: "transient",
    meaning:
      "With `gate: HoldProcess`, the master's container is not running, or its process doesn't wait until the member is primary.",
    remedy:
      "Correct what `kubectl describe pod` shows. If the program loads no library, add its `command` to the template. If an init container needs the databases, set `gate: HoldStart`.",
  },
  MasterStartFailed: {
    kind: ["invalid", "transient"],
    meaning: "The master or its watchdog could not be started, or the watchdog does not answer.",
    remedy:
      "Check the command after `--`, its directory and its permissions. In a pod, check the log of the container `metamaster-watchdog`. The member retries, then hands over to another one.",
  },
  MasterStillRunning: {
    kind: "conflict",
    meaning:
      "The member can't resume or start its master, because an earlier master is still running.",
    remedy:
      "Stop the process that the message names, or reboot the machine. Then resume the member.",
  },
  MasterWillNotDie: {
    kind: "transient",
    meaning:
      "The master could not be stopped, or another process holds the LOCK file of a database.",
    remedy:
      "Stop the process that the message names, or reboot the machine. Until then this member neither takes over nor confirms writes.",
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
      "Another member takes over if there is one. The message names the cause, for example a disk that does not answer.",
  },
  ResumeReasonMismatch: {
    kind: "invalid",
    meaning: "The member is halted for a different reason.",
    remedy:
      "Read the reason in `metamaster status` and fix its cause. Then run `metamaster resume --reason <name>`.",
  },
  SwitchoverFailed: {
    kind: "transient",
    meaning: "A switchover started but did not complete.",
    remedy:
      "The cluster recovers by itself. Check the member's log, and try again when the cluster is healthy.",
  },
  SwitchoverRefused: {
    kind: ["conflict", "invalid", "transient"],
    meaning: "A switchover can't start now.",
    remedy: "The message says why.",
  },
  TermEnded: {
    kind: "fenced",
    meaning: "This member stopped being the primary before the request was done.",
    remedy: "Ask the new primary. Writes that were not confirmed may be lost.",
  },
};
