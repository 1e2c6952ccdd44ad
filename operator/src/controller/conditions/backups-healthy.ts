import { runKinds } from "../../../../crds/src/index.ts";
import type { ClusterState } from "../cluster-state.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { sentences } from "./member-text.ts";

/** The length to which an error is truncated, so that the command after it fits in the message. */
const CAUSE_CHARS_MAX = 900;

/**
 * Computes the condition `BackupsHealthy`: whether backups and drills succeed on schedule. It is
 * True only if a backup of this cluster's history has succeeded. The condition blocks none of the
 * operator's actions.
 */
export function backupsHealthy({ cluster, runs }: ClusterState): ConditionValue<"BackupsHealthy"> {
  const known = runs ?? cluster.status ?? {};
  const { founding, backup, drill } = known;
  if (founding?.state === "HistoryLost") {
    return consequence("False", "There is nothing to back up", "Ready");
  }
  if (founding?.state === "CheckFailed") return failing(founding.message ?? "");

  for (const kind of runKinds) {
    const { state, message } = known[kind] ?? {};
    if (message === undefined) continue;
    const command = kind === "backup" ? "backup create" : kind;
    const retry = `To try again, run: kubectl metamaster ${command} ${cluster.metadata.name}`;
    return failing(
      state === "Failed" ? sentences([message.slice(0, CAUSE_CHARS_MAX), retry]) : message,
    );
  }

  if (backup?.lastSuccess === undefined) {
    const message =
      backup?.active === undefined
        ? "The first backup starts once the primary has a snapshot."
        : `The first backup is running: ${backup.active.job}.`;
    return { status: "Unknown", reason: "NotObserved", message };
  }

  const what = drill?.lastSuccess === undefined ? "backup has" : "backup and the last drill have";
  return { status: "True", reason: "AsExpected", message: `The last ${what} succeeded.` };
}

/** Builds a False condition with the reason `BackupsFailing`. */
function failing(message: string): ConditionValue<"BackupsHealthy"> {
  return { status: "False", reason: "BackupsFailing", message };
}
