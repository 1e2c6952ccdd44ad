import { runKinds, type RunKind, type RunStatus, type Status } from "../../../../crds/src/index.ts";
import type { RecordedEvent } from "../../kube/event-recorder.ts";

export type RunFacts = Omit<RunStatus, "state" | "message">;

/**
 * Decides which state the status shows for the backups or the drills. The worst one that applies
 * wins. Only a completed Job is a success.
 */
export function stateOf(
  kind: RunKind,
  { active, lastSuccess, lastFailure, dueBy }: RunFacts,
  nowMs: number,
): Pick<RunStatus, "state" | "message"> {
  if (active?.problem !== undefined) {
    const message = `The ${kind} ${active.job} is stuck. ${active.problem} It keeps the settings that it started with. To end it: kubectl delete job ${active.job}`;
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
  return `${kind === "backup" ? "Backup" : "Drill"}${state}`;
}

/**
 * Lists the events to record about backups and drills when the status changes. Each new problem
 * gets one warning, and a further Job with the same problem gets none.
 */
export function runEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  return runKinds.flatMap((kind) => {
    const [was, is] = [before?.[kind], after[kind]];
    const isSame = problemOf(was) === problemOf(is);
    if (is?.message === undefined || isSame) return [];
    return { type: "Warning", reason: runReason(kind, is.state), message: is.message };
  });
}

/** A stuck Job fails when it is deleted, and the next one is stuck again. */
function problemOf(run: RunStatus | undefined): string | undefined {
  if (run?.state === "Blocked") return "PodFailed";
  return run?.state === "Failed" ? run.lastFailure?.reason : run?.state;
}
