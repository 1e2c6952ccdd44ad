import * as z from "zod";
import { rules, section } from "../field-types.ts";

export const bootstrap = section(
  "bootstrap determines the data that a new cluster starts with. Immutable.",
  {
    type: z.enum(["New", "Adopt"]).default("New").meta({
      description:
        "type is the kind of start. With `New` the databases are empty, or a copy if from is set. With `Adopt` the cluster takes over the databases on the first member's volume.",
    }),
    from: z
      .object({
        url: z
          .string()
          .max(512)
          .regex(/^(s3|gs|az):\/\/\S+$/)
          .meta({
            description:
              "url is the bucket and prefix of the other cluster. It must be in the same store and readable with the same credentials. It is never written to.",
          }),
        slot: z.int().min(0).optional().meta({
          description: "slot is the log position to copy. If unset, the newest state is copied.",
        }),
      })
      .optional()
      .meta({
        description:
          "from starts the cluster with a copy of another cluster's data. The first member restores it, the others replicate from the first.",
      }),
  },
  rules(
    {
      rule: "!has(self.from) || self.type == 'New'",
      message: "from requires type: New, because Adopt uses the databases on the volume",
    },
    {
      rule: "self == oldSelf",
      message:
        "is immutable, because the cluster's log has started; to start with other data, create a new MetaMasterCluster",
    },
  ),
);
