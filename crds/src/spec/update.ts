import * as z from "zod";
import { duration, section } from "../field-types.ts";

/** The schema of `spec.update`. */
export const update = section("update configures how a changed pod template is rolled out.", {
  policy: z.enum(["Automatic", "Supervised", "OnDelete"]).default("Automatic").meta({
    description:
      "policy determines who replaces the pods. With `Automatic` the operator replaces one standby, the canary, and switches over to it. It replaces the other pods once the canary has served for minReady, and rolls back if the canary fails. With `Supervised` it waits for you before the switchover. With `OnDelete` a pod is replaced when you delete it, and there is no automatic rollback.",
  }),
  paused: z.boolean().default(false).meta({
    description:
      "paused stops a rollout where it is. A canary that fails is still rolled back to the previous template.",
  }),
  minReady: duration(
    "minReady is how long the canary must serve before the last pods of the previous template are replaced.",
    "0s",
    "24h",
  ).default("30s"),
  startTimeout: duration(
    "startTimeout is how long the canary's master may take to start serving. If unset, the master may take up to an hour as long as it makes progress. It fails if it makes no progress for health.startupTimeout plus the duration of the last start.",
    "1s",
    "24h",
  ).optional(),
});
