import * as z from "zod";
import { GOING_BACK_WARNING } from "../../../api/src/going-back.ts";
import { rules, section } from "../field-types.ts";
import { storeFields } from "./bucket.ts";

export const bootstrap = section(
  "bootstrap determines the data that the cluster starts with if its bucket and its volumes are empty.",
  {
    type: z
      .enum(["New", "Adopt"])
      .default("New")
      .meta({
        description:
          "type is the kind of start without from. With `New` the databases are empty. With `Adopt` the cluster takes over the databases on the first member's volume. Immutable.",
        ...rules({
          rule: "self == oldSelf",
          message:
            "is immutable; to start in another way, set from, or create a new MetaMasterCluster",
        }),
      }),
    from: z
      .object({
        url: z
          .string()
          .max(512)
          .regex(/^(s3|gs|az):\/\/[!-~]+$/)
          .optional()
          .meta({
            description:
              "url is the bucket and prefix of the other cluster, or of its backups. It is never written to. If unset, the source is backup.bucket with its settings, and the members get its Secrets. If it has the scheme of bucket.url and none of the store's settings is set here, those of bucket apply.",
          }),
        slot: z.int().min(0).optional().meta({
          description: "slot is the log position to copy. If unset, the newest state is copied.",
        }),
        time: z.string().max(64).optional().meta({
          description:
            "time is the moment to copy, such as `2026-05-04T12:00:00Z`. It must be in the other cluster's retention.window.",
          format: "date-time",
        }),
        backup: z
          .string()
          .max(63)
          .regex(/^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$/)
          .optional()
          .meta({
            description:
              "backup is the backup to restore: its name, its ID such as `1-1034`, or `latest`. One from before this cluster's last recovery is refused.",
          }),
        ...storeFields,
      })
      .optional()
      .meta({
        description: `from starts the cluster with a backup, or with a copy of another cluster's data. The first member restores it, the others replicate from the first. It has no effect on a cluster that has data. ${GOING_BACK_WARNING}`,
        ...rules(
          {
            rule: `has(self.url) || !(${Object.keys(storeFields)
              .map((name) => `has(self.${name})`)
              .join(" || ")})`,
            message: "the settings of a store need url; without both, those of backup.bucket apply",
          },
          {
            rule: "[has(self.slot), has(self.time), has(self.backup)].filter(given, given).size() <= 1",
            message: "slot, time and backup can't be combined; choose one of them",
          },
        ),
      }),
  },
);
