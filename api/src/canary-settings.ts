import * as z from "zod";
import { CANARY_ANNOTATION } from "./labels.ts";

const canarySettings = z.object({
  /** The member that takes over if the canary fails. */
  fallback: z.string(),
  /** The canary fails when the master has neither served nor advanced its start for this long. */
  timeoutSeconds: z.number(),
  /** The user has set the time, so progress doesn't extend it. */
  isFixed: z.boolean().optional(),
  /** The master must listen on all of these. */
  ports: z.array(z.number()),
  /** The previous master had these open. */
  databases: z.array(z.string()).readonly().optional(),
});

/** The operator writes them to a canary's pod as JSON, and its sidecar enforces them. */
export type CanarySettings = z.output<typeof canarySettings>;

/**
 * Reads a canary's settings from the annotations of its pod. Undefined: the pod is no canary, or
 * its annotation is invalid.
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
