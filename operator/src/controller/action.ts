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
      /** The ordinal of the member whose failure this message already reports. */
      readonly explains?: number;
      /** True if a pod is about to be deleted so that it comes back as the canary. */
      readonly forCanary?: boolean;
    }
  | { readonly type: "Switchover"; readonly target: string; readonly message: string }
  | {
      readonly type: "DeletePod";
      readonly pod: string;
      /** True if the pod's PersistentVolumeClaim is deleted too. */
      readonly withVolume?: boolean;
      /** Overrides the pod's grace period. With 0, the deletion doesn't wait for the kubelet. */
      readonly graceSeconds?: number | undefined;
      /** True if the pod must come back as the canary, with the unproven template. */
      readonly forCanary?: boolean;
      readonly message: string;
    }
  /** Annotates a pod whose volume is outdated, so that its member stops being the successor. */
  | { readonly type: "MarkVolume"; readonly pod: string; readonly message: string }
  /** Sets or removes the annotation that makes a pod a canary. */
  | {
      readonly type: "MarkCanary";
      readonly pod: string;
      readonly settings: string | null;
      readonly message: string;
    }
  | { readonly type: "SetReplicas"; readonly replicas: number; readonly message: string };

/** The action of a step that has nothing to do. */
export const nothing: Action = { type: "Nothing" };

/** Builds the action that changes nothing, and says in the status what the operator waits for. */
export function wait(reason: ProgressReason, message: string): Action {
  return { type: "Wait", reason, message };
}
