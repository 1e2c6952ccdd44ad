import type { ReasonOf } from "../../../crds/src/index.ts";

/** Why the condition Progressing is True. */
export type ProgressReason = Exclude<ReasonOf<"Progressing">, "AsExpected" | "Consequence">;

/**
 * What the operator does next. It takes one risky step at a time, and looks at the members again
 * before the next one. Conditions and events show the message.
 */
export type Action =
  | { readonly type: "Nothing" }
  /** Something must be done, but not yet. */
  | {
      readonly type: "Wait";
      readonly reason: ProgressReason;
      readonly message: string;
      /** The ordinal of a member whose failure the message reports. */
      readonly explains?: number;
      /** A pod is about to be deleted for the canary. */
      readonly forCanary?: boolean;
    }
  | { readonly type: "Switchover"; readonly target: string; readonly message: string }
  | {
      readonly type: "DeletePod";
      readonly pod: string;
      readonly withVolume?: boolean;
      /** In place of the pod's own grace period. 0: without waiting for its kubelet. */
      readonly graceSeconds?: number | undefined;
      /** The pod comes back with the unproven template. */
      readonly forCanary?: boolean;
      readonly message: string;
    }
  /** Sets the annotation of an outdated volume, with which a member is no successor. */
  | { readonly type: "MarkVolume"; readonly pod: string; readonly message: string }
  /** Sets or removes the annotation that makes a pod a canary. */
  | {
      readonly type: "MarkCanary";
      readonly pod: string;
      readonly settings: string | null;
      readonly message: string;
    }
  | { readonly type: "SetReplicas"; readonly replicas: number; readonly message: string };

export const nothing: Action = { type: "Nothing" };

/** Builds the action that changes nothing, and says in the status what the operator waits for. */
export function wait(reason: ProgressReason, message: string): Action {
  return { type: "Wait", reason, message };
}
