import * as z from "zod";
import { time } from "./field-types.ts";

/** The kinds of scheduled runs. Each kind has a CronJob and a field in the status. */
export const runKinds = ["backup", "drill"] as const;
/** The kind of a scheduled run: a backup or a drill. */
export type RunKind = (typeof runKinds)[number];

/** Returns the schema of a string with at most `most` characters. */
const text = (description: string, most: number) => z.string().max(most).meta({ description });
const job = text("job is the name of the Job.", 253);

/** The schema of `status.backup` and `status.drill`. */
export const runStatus = z.object({
  state: z.enum(["Pending", "Succeeded", "Failed", "Blocked", "Missed", "Invalid"]).meta({
    description:
      "state is Pending until the first run has finished, and then Succeeded or Failed. Blocked means that a Job can't start. Missed means that no run has succeeded by dueBy. Invalid means that the settings can't be applied.",
  }),
  message: text("message says what is wrong, and what to do.", 2048).optional(),
  store: text(
    "store is the location of the backups. Runs that used another location are ignored.",
    1100,
  ),
  schedule: text("schedule is the cron schedule from which dueBy is computed.", 128),
  since: time(
    "since is when this store and schedule took effect. It is unset while the CronJob is suspended, because there is nothing to back up or to restore yet.",
  ).optional(),
  countsFrom: time(
    "countsFrom is when the CronJob was last resumed after a suspension. Earlier Jobs are ignored.",
  ).optional(),
  dueBy: time(
    "dueBy is the deadline for the next run to succeed. It is the run's scheduled time, plus the duration of the last successful run, plus a margin. The margin is one interval of the schedule, but at least 3 minutes and at most one hour. Before the first success it is one hour.",
  ).optional(),
  active: z
    .object({
      job,
      problem: text("problem explains why the Job is stuck.", 1024).optional(),
    })
    .optional()
    .meta({ description: "active is the oldest Job that has not finished." }),
  lastSuccess: z
    .object({
      job,
      startTime: time("startTime is when the Job was created."),
      time: time("time is when the Job finished."),
    })
    .optional()
    .meta({ description: "lastSuccess is the latest run that succeeded." }),
  lastFailure: z
    .object({
      job,
      time: time("time is when the Job failed."),
      reason: text(
        "reason is BackupFailed, RestoreFailed, CheckFailed, DeadlineExceeded or PodFailed.",
        64,
      ),
      message: text("message has the error, or the end of the container's log.", 1024),
    })
    .optional()
    .meta({ description: "lastFailure is the latest run that failed." }),
});

/** The state and the latest results of a cluster's backups, or of its drills. */
export type RunStatus = z.output<typeof runStatus>;
