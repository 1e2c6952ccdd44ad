import * as z from "zod";
import { time } from "./field-types.ts";

/** What runs on a schedule. Each has a CronJob and a field in the status. */
export const runKinds = ["backup", "drill"] as const;
export type RunKind = (typeof runKinds)[number];

const text = (description: string, most: number) => z.string().max(most).meta({ description });
const job = text("job is the name of the Job.", 253);

export const runStatus = z.object({
  state: z.enum(["Pending", "Succeeded", "Failed", "Blocked", "Missed", "Invalid"]).meta({
    description:
      "state is Pending until the first run has ended, and then Succeeded or Failed. With Blocked a Job can't start, with Missed no run has succeeded by dueBy, and with Invalid the settings can't be applied.",
  }),
  message: text("message says what is wrong, and what to do.", 2048).optional(),
  store: text("store is where the backups are. Runs with another one don't count.", 1100),
  schedule: text("schedule is the schedule that dueBy follows from.", 128),
  since: time(
    "since is when this store and schedule came into force. It is unset while the CronJob is suspended, because there is nothing to back up or to restore yet.",
  ).optional(),
  countsFrom: time(
    "countsFrom is when the last suspension ended. Earlier Jobs don't count.",
  ).optional(),
  dueBy: time(
    "dueBy is when the next run must have succeeded: its scheduled time, plus the duration of the last success, plus the time to the run after it, from 3 minutes to one hour.",
  ).optional(),
  active: z
    .object({
      job,
      problem: text("problem is why it doesn't get ahead.", 1024).optional(),
    })
    .optional()
    .meta({ description: "active is the oldest Job that has not ended." }),
  lastSuccess: z
    .object({
      job,
      startTime: time("startTime is when the Job was created."),
      time: time("time is when it ended."),
    })
    .optional()
    .meta({ description: "lastSuccess is the latest run that succeeded." }),
  lastFailure: z
    .object({
      job,
      time: time("time is when it failed."),
      reason: text(
        "reason is BackupFailed, RestoreFailed, CheckFailed, DeadlineExceeded or PodFailed.",
        64,
      ),
      message: text("message has the error, or the end of the container's log.", 1024),
    })
    .optional()
    .meta({ description: "lastFailure is the latest run that failed." }),
});

export type RunStatus = z.output<typeof runStatus>;
