import * as z from "zod";
import { conditionTypes, type ConditionType, type ReasonOf } from "./conditions.ts";
import { time } from "./field-types.ts";
import { runStatus } from "./run-status.ts";

const condition = z
  .object({
    type: z
      .string()
      .max(316)
      .meta({ description: `type is one of ${conditionTypes.join(", ")}, Stalled, Reconciling.` }),
    status: z
      .enum(["True", "False", "Unknown"])
      .meta({ description: "status is True, False or Unknown." }),
    reason: z.string().min(1).max(1024).meta({
      description: "reason is the cause of the status in one word, for programs.",
    }),
    message: z.string().max(32_768).meta({
      description: "message explains the status and, if something is wrong, what to do.",
    }),
    lastTransitionTime: time("lastTransitionTime is when the status last changed."),
    observedGeneration: z.int().min(0).optional().meta({
      description: "observedGeneration is the generation of the spec that the condition is about.",
      format: "int64",
    }),
  })
  .meta({ description: "One condition of the cluster." });

const position = {
  slot: z.int().min(-1).meta({
    description: "slot is a position in the log. -1 is the position before the first entry.",
    format: "int64",
  }),
};

const member = z
  .object({
    name: z.string().max(63).meta({ description: "name is the name of the pod." }),
    role: z
      .enum(["Unknown", "Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"])
      .meta({
        description:
          "role is the role that the member reports, or Unknown if the operator can't reach it.",
      }),
    ...position,
    lagSeconds: z.number().min(0).optional().meta({
      description: "lagSeconds is how far the member is behind the primary.",
    }),
    since: time("since is when the member took this role.").optional(),
    message: z.string().max(1024).optional().meta({
      description: "message is the member's current error and what to do about it.",
    }),
  })
  .meta({ description: "One member of the cluster." });

/** Returns the schema of an optional list of up to two member names. */
const names = (description: string) =>
  z.array(z.string().max(63)).max(2).optional().meta({ description });

const successor = z
  .object({
    summary: z.string().max(63).meta({
      description:
        "summary is the name of the successor, or else None or Unknown. The condition SuccessorReady says why.",
    }),
    member: z.string().max(63).optional().meta({
      description: "member is the standby that takes over after failover.detection.",
    }),
    tails: names(
      "tails lists the members whose volumes may have the only copies of the newest acknowledged writes. While no member answers, it keeps its last value.",
    ),
    waitsFor: names(
      "waitsFor lists the lost members that may have the newest acknowledged writes. While it is set, no member can take over until one of them returns with its volume. The list is empty if no intact volume is known.",
    ),
  })
  .meta({ description: "successor describes the standby that is connected to the primary." });

const lastFailover = z
  .object({
    from: z.string().max(63).optional().meta({ description: "from is the previous primary." }),
    to: z.string().max(63).meta({ description: "to is the new primary." }),
    cause: z.string().max(256).meta({ description: "cause is why the primary changed." }),
    epoch: z.int().min(1).meta({
      description: "epoch is the new primary's epoch.",
      format: "int64",
    }),
    time: time("time is when the new primary's master was healthy."),
    milliseconds: z.record(z.string(), z.number()).meta({
      description:
        "milliseconds is the duration of each phase: earlier (waits and failed attempts since clients were last served), stop, detect, lease, drain, claim, open, service, firstWrite, firstReply.",
      maxProperties: 16,
    }),
  })
  .meta({ description: "lastFailover describes the latest change of the primary." });

const lastUndo = z
  .object({
    time: time("time is when the undo took effect."),
    fromSlot: z.int().min(0).meta({
      description:
        "fromSlot is the slot of the state that the undo replaced. Restore this slot to revert the undo.",
      format: "int64",
    }),
    to: z
      .string()
      .max(256)
      .meta({ description: "to describes the slot or the backup that was restored." }),
  })
  .meta({ description: "lastUndo describes the latest restore in place." });

const lastRebalance = z
  .object({
    target: z
      .string()
      .max(63)
      .meta({ description: "target is the member that was chosen as the new primary." }),
    time: time("time is when the operator chose the target."),
    epoch: z.int().min(0).meta({
      description: "epoch is the epoch of the primary at that time.",
      format: "int64",
    }),
    generation: z.int().min(0).meta({
      description: "generation is the generation of the spec at that time.",
      format: "int64",
    }),
  })
  .meta({
    description:
      "lastRebalance describes the latest switchover for primaryPlacement.rebalance. If its target isn't the primary, the operator rebalances again only after a day or after a change of the spec.",
  });

/** Returns the schema of a non-negative 64-bit integer. */
const count = (description: string) => z.int().min(0).meta({ description, format: "int64" });

const replacement = z
  .object({
    member: z
      .string()
      .max(63)
      .meta({ description: "member is the primary that stopped accepting writes." }),
    epoch: count("epoch is the epoch of that primary."),
    symptom: z.string().max(64).meta({
      description: "symptom is NoBucket, NotAccepting or Unreachable.",
    }),
  })
  .meta({
    description:
      "replacement records that the operator has replaced a primary that stopped accepting writes. It is cleared once Ready has been True for ten minutes. Until then, the operator replaces no other primary for this reason.",
  });

const attempt = z.object({
  target: z
    .string()
    .max(63)
    .meta({ description: "target is the member that was chosen as the new primary." }),
  revision: z
    .string()
    .max(64)
    .meta({ description: "revision identifies the target's pod template." }),
  epoch: count("epoch is the epoch of the primary at that time."),
  generation: count("generation is the generation of the spec at that time."),
});

const masterStart = z
  .object({
    member: z.string().max(63).optional().meta({
      description: "member is the member whose master is starting now.",
    }),
    elapsedSeconds: count(
      "elapsedSeconds is how long the master has been starting, rounded down to a multiple of 10 seconds.",
    ).optional(),
    lastSeconds: count("lastSeconds is how long the last complete start took.").optional(),
  })
  .meta({
    description:
      "masterStart describes the master's current and last startup. A hot standby's master that is loading its state also counts as starting.",
  });

const rollout = z
  .object({
    change: z
      .string()
      .max(64)
      .meta({ description: "change is a digest of the spec that is being rolled out." }),
    state: z.enum(["Preparing", "Proving", "Failed"]).meta({
      description:
        "state is Preparing until the canary is primary, and then Proving while the operator checks that it serves. Failed lasts until the spec changes.",
    }),
    member: z
      .string()
      .max(63)
      .optional()
      .meta({ description: "member is the canary, which tries the new template first." }),
    epoch: count("epoch is the latest epoch of a primary with another template."),
    interruptions: count(
      "interruptions counts how often the canary lost the primary role before it had either passed or failed.",
    ),
    unreachedSince: time(
      "unreachedSince is the time since which the canary's master has been serving while its pod is not a ready endpoint of the Service.",
    ).optional(),
    servingSince: time("servingSince is when the canary began to serve clients.").optional(),
    servingEpoch: count("servingEpoch is the epoch in which the canary serves clients.").optional(),
    failedAt: time("failedAt is when the operator saw the failure.").optional(),
    cause: z.string().max(64).optional().meta({
      description:
        "cause is the kind of the failure that the canary has reported, such as Exited or NotServing.",
    }),
    reason: z
      .string()
      .max(1024)
      .optional()
      .meta({ description: "reason is why the canary failed." }),
    lastLines: z.string().max(2048).optional().meta({
      description:
        "lastLines is the end of the failed master's log. To keep it out of the status, set terminationMessagePolicy: File in the master's container.",
    }),
  })
  .meta({
    description:
      "rollout describes the trial of a changed pod template on a canary. It is set until the template has passed that trial.",
  });

const founding = z
  .object({
    state: z.enum(["Pending", "CheckFailed", "HistoryLost", "Allowed"]).meta({
      description:
        "state is Allowed once the members may initialize a cluster, and Pending until that is decided. CheckFailed means that it is unknown whether backups exist. HistoryLost means that a cluster existed before, so the members wait for your decision.",
    }),
    message: z.string().max(1024).optional().meta({
      description: "message says what the members wait for, and what to do.",
    }),
  })
  .meta({
    description:
      "founding reports whether the members may initialize a cluster. It is set while the bucket holds no data for the cluster: at the first start, and after that data was lost.",
  });

const preflight = z
  .object({
    state: z.enum(["Running", "Passed", "Failed"]).meta({
      description: "state is the result of the checks. Failed checks are repeated.",
    }),
    message: z.string().max(1024).optional().meta({
      description: "message says which check has failed, and what to do.",
    }),
    time: time("time is when the checks began or ended."),
    requestedAt: z.string().max(64).optional().meta({
      description:
        "requestedAt is the value of the annotation metamaster.io/preflight-requested-at for which the checks ran.",
    }),
    digest: z.string().max(64).meta({
      description: "digest identifies what was checked. The checks are repeated when it changes.",
    }),
    image: z.string().max(1024).meta({
      description: "image is the sidecar's image that was checked.",
    }),
    imagePullSecrets: z.array(z.string().max(253)).max(64).optional().meta({
      description: "imagePullSecrets lists the Secrets that the operator adds to pull that image.",
    }),
  })
  .meta({
    description:
      "preflight reports whether the members could take over from the StatefulSet that has this resource's name. It is set only until that StatefulSet is gone, and no member runs in that time.",
  });

/** The schema of the resource's `status`. */
export const status = z
  .object({
    conditions: z
      .array(condition)
      .max(16)
      .optional()
      .meta({
        description: "conditions describe the current state of the cluster.",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
      }),
    observedGeneration: z.int().min(0).optional().meta({
      description: "observedGeneration is the generation of the spec that the status is about.",
      // Tools that use kstatus would consider a resource without this field healthy.
      default: 0,
      format: "int64",
    }),
    phase: z.string().max(64).optional().meta({
      description:
        "phase is the worst problem, or else what is in progress, in one word. Programs should read the conditions instead.",
    }),
    replicas: z.int().min(0).optional().meta({
      description: "replicas is the number of pods.",
      format: "int32",
    }),
    readyReplicas: z.int().min(0).optional().meta({
      description:
        "readyReplicas is the number of members that are the primary or can take over from it.",
      format: "int32",
    }),
    selector: z.string().max(1024).optional().meta({
      description: "selector is the label selector of the pods, for the scale subresource.",
    }),
    primary: z.string().max(63).optional().meta({
      description: "primary is the name of the primary's pod.",
    }),
    epoch: z.int().min(0).optional().meta({
      description: "epoch is the primary's epoch. It grows with every change of the primary.",
      format: "int64",
    }),
    durable: z.object(position).optional().meta({
      description: "durable is the position up to which the log is in the bucket.",
    }),
    lag: z.string().max(32).optional().meta({
      description: "lag is the age of the oldest write that is not in the bucket yet.",
    }),
    members: z
      .array(member)
      .max(128)
      .optional()
      .meta({
        description: "members lists the cluster's members.",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
      }),
    lastSnapshot: z
      .object({ ...position, time: time("time is when the snapshot was made.").optional() })
      .optional()
      .meta({ description: "lastSnapshot is the newest snapshot in the bucket." }),
    successor: successor.optional(),
    lastFailover: lastFailover.optional(),
    lastUndo: lastUndo.optional(),
    lastRebalance: lastRebalance.optional(),
    replacement: replacement.optional(),
    switchoverAttempts: z.array(attempt).max(128).optional().meta({
      description:
        "switchoverAttempts lists recent switchovers. The operator doesn't repeat a switchover whose target has not stayed primary.",
      "x-kubernetes-list-type": "atomic",
    }),
    masterStart: masterStart.optional(),
    rollout: rollout.optional(),
    preflight: preflight.optional(),
    founding: founding.optional(),
    backup: runStatus.meta({ description: "backup describes the runs of spec.backup." }).optional(),
    drill: runStatus
      .meta({ description: "drill describes the runs of spec.backup.drill." })
      .optional(),
    switchover: z
      .object({
        target: z
          .string()
          .max(63)
          .meta({ description: "target is the value of spec.switchover.target in that request." }),
        requestedAt: z.string().max(64).optional().meta({
          description: "requestedAt is the value of spec.switchover.requestedAt in that request.",
        }),
        time: time("time is when the operator saw the result."),
        error: z.string().max(1024).optional().meta({
          description:
            "error is set if the old primary has stopped, but the target did not become primary. The operator does not try again.",
        }),
      })
      .optional()
      .meta({ description: "switchover is the result of the latest request in spec.switchover." }),
  })
  .meta({ description: "status is the observed state of the cluster.", default: {} });

/** The observed state of a cluster. */
export type Status = z.output<typeof status>;
/** An element of `status.conditions`. */
export type Condition = z.output<typeof condition>;
/** An element of `status.members`. */
export type MemberStatus = z.output<typeof member>;
/** Whether the members may initialize a cluster in the empty prefix. */
export type FoundingStatus = z.output<typeof founding>;
/** The result of the checks before the members take over from a StatefulSet. */
export type PreflightStatus = z.output<typeof preflight>;
/** The progress of trying a new pod template on a canary. */
export type RolloutStatus = z.output<typeof rollout>;

/**
 * Returns the condition of the given type, or undefined if the status has none.
 *
 * The return type narrows `reason`, so that a comparison with a reason that this condition never
 * has fails to compile. At run time any reason is accepted, so that an operator can read the status
 * that another version has written.
 */
export function findCondition<T extends ConditionType>(
  from: Pick<Status, "conditions"> | undefined,
  type: T,
): (Condition & { readonly reason: ReasonOf<T> }) | undefined {
  return from?.conditions?.find(
    (each): each is Condition & { readonly reason: ReasonOf<T> } => each.type === type,
  );
}
