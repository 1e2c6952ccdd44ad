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

const names = (description: string) =>
  z.array(z.string().max(63)).max(2).optional().meta({ description });

const successor = z
  .object({
    summary: z.string().max(63).meta({
      description:
        "summary is the successor, or else None or Unknown. The condition SuccessorReady says why.",
    }),
    member: z.string().max(63).optional().meta({
      description: "member is the standby that takes over after failover.detection.",
    }),
    tails: names(
      "tails lists the members whose volumes may have the only copies of the newest acknowledged writes. While no member answers, it keeps its last value.",
    ),
    waitsFor: names(
      "waitsFor is set while no member can take over. One of these members must come back with its volume. It is empty if no intact volume is known.",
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
    time: time("time is when the new primary was ready."),
    milliseconds: z.record(z.string(), z.number()).meta({
      description:
        "milliseconds is the duration of each phase: detect, lease, drain, claim, open, firstWrite.",
      maxProperties: 16,
    }),
  })
  .meta({ description: "lastFailover describes the latest change of the primary." });

const lastUndo = z
  .object({
    time: time("time is when it took effect."),
    fromSlot: z.int().min(0).meta({
      description: "fromSlot is the state that it has replaced, and the slot that takes it back.",
      format: "int64",
    }),
    to: z.string().max(256).meta({ description: "to names the slot or the backup." }),
  })
  .meta({ description: "lastUndo describes the latest restore in place." });

const lastRebalance = z
  .object({
    target: z.string().max(63).meta({ description: "target is the member that was chosen." }),
    time: time("time is when the operator chose it."),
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
      "lastRebalance is the latest move for primaryPlacement.rebalance. If its target isn't primary, the next one waits for a day or for a change of the spec.",
  });

const count = (description: string) => z.int().min(0).meta({ description, format: "int64" });

const replacement = z
  .object({
    member: z.string().max(63).meta({ description: "member is the primary that took no writes." }),
    epoch: count("epoch is its epoch."),
    symptom: z.string().max(64).meta({
      description: "symptom is NoBucket, NotAccepting or Unreachable.",
    }),
  })
  .meta({
    description:
      "replacement is set from when the operator replaces a primary that takes no writes until Ready has been True for ten minutes. In that time it replaces no other one.",
  });

const attempt = z.object({
  target: z.string().max(63).meta({ description: "target is the member that was chosen." }),
  revision: z.string().max(64).meta({ description: "revision identifies its pod template." }),
  epoch: count("epoch is the epoch of the primary at that time."),
  generation: count("generation is the generation of the spec at that time."),
});

const masterStart = z
  .object({
    member: z.string().max(63).optional().meta({
      description: "member is the member whose master is starting now.",
    }),
    elapsedSeconds: count(
      "elapsedSeconds is how long that start has run, in steps of 10 seconds.",
    ).optional(),
    lastSeconds: count("lastSeconds is how long the last complete start took.").optional(),
  })
  .meta({
    description:
      "masterStart describes the starts of the master, and the load of a standby's master.",
  });

const rollout = z
  .object({
    change: z
      .string()
      .max(64)
      .meta({ description: "change is a digest of the spec that is tried." }),
    state: z.enum(["Preparing", "Proving", "Failed"]).meta({
      description:
        "state is Preparing until the canary is primary, and then Proving. Failed lasts until the spec changes.",
    }),
    member: z.string().max(63).optional().meta({ description: "member is the canary." }),
    epoch: count("epoch is the latest epoch of a primary with another template."),
    interruptions: count("interruptions counts the canary's terms that ended without a verdict."),
    unreachedSince: time(
      "unreachedSince is since when the canary's master serves, but its pod is no ready endpoint.",
    ).optional(),
    servingSince: time("servingSince is since when the canary serves clients.").optional(),
    servingEpoch: count("servingEpoch is the epoch in which it does.").optional(),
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
  .meta({ description: "rollout is set while the pod template of the spec is not proven." });

const founding = z
  .object({
    state: z.enum(["Pending", "CheckFailed", "HistoryLost", "Allowed"]).meta({
      description:
        "state is Allowed once the members may found a cluster. With CheckFailed it is unknown whether there are backups. With HistoryLost the cluster waits for you.",
    }),
    message: z.string().max(1024).optional().meta({
      description: "message says what the members wait for, and what to do.",
    }),
  })
  .meta({
    description:
      "founding is set while the bucket has no data of the cluster: at its first start, and after the loss of its history.",
  });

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
      // kstatus takes a resource without it for healthy.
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
        "switchoverAttempts lists recent switchovers. The operator doesn't repeat one whose target has not stayed primary.",
      "x-kubernetes-list-type": "atomic",
    }),
    masterStart: masterStart.optional(),
    rollout: rollout.optional(),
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
          .meta({ description: "target is the target that was requested." }),
        requestedAt: z.string().max(64).optional().meta({
          description: "requestedAt is the value that was requested.",
        }),
        time: time("time is when the operator saw the result."),
        error: z.string().max(1024).optional().meta({
          description:
            "error is set if the old primary has stopped, but the target did not become primary. The operator does not try again.",
        }),
      })
      .optional()
      .meta({ description: "switchover is the result of the latest switchover of the spec." }),
  })
  .meta({ description: "status is the observed state of the cluster.", default: {} });

export type Status = z.output<typeof status>;
export type Condition = z.output<typeof condition>;
export type MemberStatus = z.output<typeof member>;
export type FoundingStatus = z.output<typeof founding>;
export type RolloutStatus = z.output<typeof rollout>;

/**
 * The schema accepts any reason, so that an operator can read the status of another version. With
 * this type, a comparison with a reason that the condition doesn't have fails to compile.
 */
export function findCondition<T extends ConditionType>(
  from: Pick<Status, "conditions"> | undefined,
  type: T,
): (Condition & { readonly reason: ReasonOf<T> }) | undefined {
  return from?.conditions?.find(
    (each): each is Condition & { readonly reason: ReasonOf<T> } => each.type === type,
  );
}
