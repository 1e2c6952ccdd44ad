import * as z from "zod";
import { CANARY_ANNOTATION } from "./labels.ts";

const canarySettings = z.object({
  /** The member that takes over if the canary fails. */
  fallback: z.string(),
  /** The canary fails if its master neither serves nor makes progress in starting for this long. */
  timeoutSeconds: z.number(),
  /** True if the user has set `update.startTimeout`. Progress then doesn't extend the timeout. */
  isFixed: z.boolean().optional(),
  /** The ports on which the master must listen. */
  ports: z.array(z.number()),
});

/**
 * What a canary's master must achieve, and who takes over otherwise. The operator writes these
 * settings to an annotation of the canary's pod as JSON, and the pod's sidecar enforces them.
 */
export type CanarySettings = z.output<typeof canarySettings>;

/**
 * Parses a canary's settings from the annotations of its pod. Returns undefined if the pod is not a
 * canary, or if the annotation is invalid.
 */
export function canarySettingsIn(
  annotations: Readonly<Record<string, unknown>> | undefined,
): CanarySettings | undefined {
  const text = annotations?.[CANARY_ANNOTATION];
  if (typeof text !== "string") return undefined;
  try {
    return canarySettings.parse(JSON.parse(text));
  } catch {
    return undefined;
  }
}
