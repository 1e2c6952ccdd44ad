import * as z from "zod";
import { duration, section } from "../field-types.ts";

export const update = section("update configures how a changed pod template is rolled out.", {
  policy: z.enum(["Automatic", "Supervised", "OnDelete"]).default("Automatic").meta({
    description:
      "policy determines who replaces the pods. With `Automatic` the operator replaces one standby, the canary, and switches over to it. It replaces the other pods once the canary has served for minReady, and goes back if the canary fails. With `Supervised` it waits for you before the switchover. With `OnDelete` a pod is replaced when you delete it, and nothing goes back.",
  }),
  paused: z.boolean().default(false).meta({
    description:
      "paused stops a rollout where it is. A canary that fails is still replaced by the previous template.",
  }),
  minReady: duration(
    "minReady is how long the canary must serve before the last pods of the previous template are replaced.",
    "0s",
    "24h",
  ).default("30s"),
  startTimeout: duration(
    "startTimeout is how long the canary's master may take until it serves. If unset, it may take as long as it makes progress, and fails after health.startupTimeout plus the last start's time without any.",
    "1s",
    "24h",
  ).optional(),
});
