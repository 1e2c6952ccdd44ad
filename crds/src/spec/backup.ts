import * as z from "zod";
import { duration, rules, section } from "../field-types.ts";
import { bucketUrl, notExpress, storeFields } from "./bucket.ts";
import { backupAccount, drillAccount } from "./service-accounts.ts";

function schedule(what: string, example: string): z.ZodString {
  return z
    .string()
    .min(1)
    .max(128)
    .meta({
      description: `schedule is when ${what} starts, as five cron fields in UTC, such as \`${example}\`.`,
    });
}

function kept(name: string, periods: string, count: number): z.ZodDefault<z.ZodInt> {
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
        "check is a command that tests the restored data, and exits with 0 if it is good. It runs in the master's image once the master is ready, and reaches it on localhost.",
      "x-kubernetes-list-type": "atomic",
    }),
    timeout: duration(
      "timeout is the time after which a drill is ended and counts as failed.",
      "10s",
      "48h",
    ).default("1h"),
    serviceAccount: drillAccount,
  })
  .meta({
    description:
      "drill regularly restores the newest backup to a temporary volume, starts the master on it, and runs a check.",
  });

export const backup = z
  .object({
    bucket: z
      .object({
        url: bucketUrl.meta({
          description:
            "url is the bucket and prefix of the backups. Each cluster needs its own prefix, outside that of any log.",
          ...rules(notExpress),
        }),
        ...storeFields,
      })
      .meta({
        description:
          "bucket is the object store that holds the backups. It inherits nothing from spec.bucket, and members get its Secrets only while bootstrap.from is set without url.",
      }),
    schedule: schedule("a backup", "0 * * * *"),
    keep: section(
      "keep determines which backups stay, by periods in UTC. Named backups stay too, and so do those of the last hour and one for each hour of the last day.",
      {
        daily: kept("daily", "days", 7),
        weekly: kept("weekly", "weeks", 4),
        monthly: kept("monthly", "months", 12),
      },
    ),
    serviceAccount: backupAccount,
    drill: drill.optional(),
  })
  .optional()
  .meta({
    description:
      "backup regularly copies the cluster's data to a second store. Removing it deletes no backup.",
  });
