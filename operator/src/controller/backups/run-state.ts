import { runKinds, type RunKind, type RunStatus, type Status } from "../../../../crds/src/index.ts";
import type { RecordedEvent } from "../../kube/event-recorder.ts";

/** What is known about the backups or the drills. `stateOf` derives their state from it. */
export type RunFacts = Omit<RunStatus, "state" | "message">;

/**
 * Returns the state that the status shows for the backups or the drills, with a message if there is
 * a problem. The first that applies wins: `Blocked` if a Job is stuck, `Failed` if the last Job
 * failed, `Missed` if a success is overdue, `Succeeded` if a Job has completed, or else `Pending`.
 */
export function stateOf(
  kind: RunKind,
  { active, lastSuccess, lastFailure, dueBy }: RunFacts,
  nowMs: number,
): Pick<RunStatus, "state" | "message"> {
  if (active?.problem !== undefined) {
    const message = `The ${kind} ${active.job} is stuck. ${active.problem} It keeps the settings that it started with. To stop it, run: kubectl delete job ${active.job}`;
    return { state: "Blocked", message };
  }

  const succeededMs = lastSuccess === undefined ? -Infinity : Date.parse(lastSuccess.time);
  if (lastFailure !== undefined && Date.parse(lastFailure.time) >= succeededMs) {
    const { job, reason, message } = lastFailure;
    return { state: "Failed", message: `The ${kind} ${job} failed (${reason}). ${message}` };
  }

  if (dueBy !== undefined && nowMs > Date.parse(dueBy)) {
    const why =
      active === undefined
        ? "No Job runs. Check whether the CronJob is suspended or can't create Jobs: kubectl describe cronjobs"
        : `The Job ${active.job} still runs. See: kubectl logs job/${active.job} --all-containers`;
    return { state: "Missed", message: `A ${kind} should have succeeded by ${dueBy}. ${why}` };
  }

  return { state: lastSuccess === undefined ? "Pending" : "Succeeded" };
}

/**
 * Builds the reason of an event about a backup or a drill, such as `BackupFailed` or `DrillMissed`.
 */
export function runReason(kind: RunKind, state: string): string {
  return kind === "backup" ? `Backup${state}` : `Drill${state}`;
}

/**
 * Lists the events to record about backups and drills when the status changes. Each new problem
 * gets one warning, and a further Job with the same problem gets none.
 */
export function runEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  return runKinds.flatMap((kind) => {
    const was = before?.[kind];
    const is = after[kind];
    const isSame = problemKey(was) === problemKey(is);
    if (is?.message === undefined || isSame) return [];
    return { type: "Warning", reason: runReason(kind, is.state), message: is.message };
  });
}

/**
 * Returns a key that stays the same while backups or drills have the same problem. `Blocked` and
 * `PodFailed` share a key, because a stuck Job fails when it is deleted, and the next one gets
 * stuck again.
 */
function problemKey(run: RunStatus | undefined): string | undefined {
  if (run?.state === "Blocked") return "PodFailed";
  return run?.state === "Failed" ? run.lastFailure?.reason : run?.state;
}
