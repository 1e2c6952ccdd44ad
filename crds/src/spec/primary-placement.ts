import * as z from "zod";
import { section } from "../field-types.ts";

/** The schema of `spec.primaryPlacement`. */
export const primaryPlacement = section(
  "primaryPlacement determines where the primary runs. Each switchover for a rollout, a drain or a scale-in prefers the node that runs the fewest primaries, counting all clusters. If nodes are tied, it prefers the zone with the fewest primaries.",
  {
    preferredZone: z.string().min(1).max(63).optional().meta({
      description:
        "preferredZone is a value of the node label `topology.kubernetes.io/zone`. Switchovers prefer members in that zone to all others. This field causes a switchover by itself only if rebalance is true.",
    }),
    rebalance: z.boolean().default(false).meta({
      description:
        "rebalance lets the operator start a switchover just to move the primary to a better node or zone. The operator moves at most one cluster per minute, and only a healthy cluster that has not changed for ten minutes. It doesn't move a primary that switchover.target specifies.",
    }),
  },
);
