import * as z from "zod";
import { DEFAULTS } from "../../../api/src/settings.ts";
import { duration, rules, section } from "../field-types.ts";
import { bucketUrl, notExpress, storeFields } from "./bucket.ts";
import { backupAccount, drillAccount } from "./service-accounts.ts";

/** Returns the schema of a cron schedule. `what` and `example` go into its description. */
function schedule(what: string, example: string): z.ZodString {
  return z
    .string()
    .min(1)
    .max(128)
    .meta({
      description: `schedule is when ${what} starts, as five cron fields in UTC, such as \`${example}\`.`,
    });
}

/** Returns the schema of a field of `backup.keep`, such as `daily`, with the default `count`. */
function keepCount(name: string, periods: string, count: number): z.ZodDefault<z.ZodInt> {
  return z
    .int()
    .min(0)
    .max(1000)
    .default(count)
    .meta({
      description: `${name} is the number of ${periods} whose last backup is kept.`,
      format: "int32",
    });
}

const drill = z
  .object({
    schedule: schedule("a drill", "0 5 * * 0"),
    check: z.array(z.string().max(4096)).min(1).max(16).meta({
      description:
        "check is a command that tests the restored data, and exits with 0 if it is good. It runs in the master's image once the master is ready, and can reach the master on localhost.",
      "x-kubernetes-list-type": "atomic",
    }),
    timeout: duration(
      "timeout is the time after which a drill is stopped and counts as failed.",
      "10s",
      "48h",
    ).default("1h"),
    network: z.enum(["Isolated", "Open"]).default("Isolated").meta({
      description:
        "network determines what the drill's master can reach. With `Isolated`, the pod is cut off from the network once it has downloaded the backup. That takes an init container with the capability NET_ADMIN, and the drill fails if Kubernetes refuses it. With `Open`, the master can reach your production systems, such as its data nodes, unless you prevent that with a NetworkPolicy.",
    }),
    serviceAccount: drillAccount,
  })
  .meta({
    description:
      "drill regularly restores the newest backup to a temporary volume, starts the master on it, and runs a check.",
  });

/** The schema of `spec.backup`. */
export const backup = z
  .object({
    bucket: z
      .object({
        url: bucketUrl.meta({
          description:
            "url is the bucket and prefix of the backups. Each cluster needs its own prefix for backups, which must not be inside the prefix of any cluster's log.",
          ...rules(notExpress),
        }),
        ...storeFields,
      })
      .meta({
        description:
          "bucket is the object store that holds the backups. It inherits nothing from spec.bucket. The members' pods get this store's Secrets only while bootstrap.from is set without url.",
      }),
    schedule: schedule("a backup", "0 * * * *"),
    keep: section(
      "keep determines how many daily, weekly and monthly backups are kept. These periods are in UTC. Also kept are all named backups, all backups of the last hour, and one backup for each hour of the last day.",
      {
        daily: keepCount("daily", "days", DEFAULTS.backup.keep.daily),
        weekly: keepCount("weekly", "weeks", DEFAULTS.backup.keep.weekly),
        monthly: keepCount("monthly", "months", DEFAULTS.backup.keep.monthly),
      },
    ),
    serviceAccount: backupAccount,
    drill: drill.optional(),
  })
  .optional()
  .meta({
    description:
      "backup regularly copies the cluster's data to a second store. Removing this field doesn't delete existing backups.",
  });
