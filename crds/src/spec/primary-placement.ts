import * as z from "zod";
import { section } from "../field-types.ts";

export const primaryPlacement = section(
  "primaryPlacement determines where the primary runs. Each switchover for a rollout, a drain or a scale-in chooses the node with the fewest primaries of all clusters, and then the zone with the fewest.",
  {
    preferredZone: z.string().min(1).max(63).optional().meta({
      description:
        "preferredZone is a value of the node label `topology.kubernetes.io/zone`. Switchovers prefer members in that zone to all others. Without rebalance it causes no switchover.",
    }),
    rebalance: z.boolean().default(false).meta({
      description:
        "rebalance lets the operator switch over only because a standby has a better place. It moves one cluster a minute, and only a healthy one that has not changed for ten minutes. A primary that switchover.target names stays.",
    }),
  },
);
