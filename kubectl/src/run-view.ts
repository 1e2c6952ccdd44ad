import { runKinds, type RunKind, type RunStatus } from "../../crds/src/index.ts";
import { stateOf } from "../../operator/src/controller/backups/run-state.ts";
import { runOf } from "../../operator/src/objects/stores/cron-jobs.ts";
import { locationOf } from "../../operator/src/objects/stores/store-access.ts";
import type { Observation } from "./observe.ts";

/** The state of a cluster's backups or drills, as `status` shows it. */
export type RunView = Partial<Omit<RunStatus, "state">> & {
  readonly kind: RunKind;
  /** `Unknown`: the operator has not reported on these settings. */
  readonly state: RunStatus["state"] | "Unknown";
};

/**
 * Returns the state of the backups and of the drills, if the spec configures them. The state is
 * recomputed from the operator's last report, because a run can become overdue while the operator
 * is down. It is `Unknown` if the operator has not reported on the spec's current backup store.
 */
export function runViews({ cluster, nowMs }: Observation): readonly RunView[] {
  return runKinds.flatMap((kind): RunView[] => {
    const run = runOf(cluster, kind);
    const reported = cluster.status?.[kind];
    if (run === undefined) return [];
    if (reported?.store !== locationOf(run.backup.bucket)) return [{ kind, state: "Unknown" }];
    const current = reported.state === "Invalid" ? {} : stateOf(kind, reported, nowMs);
    return [{ kind, ...reported, ...current }];
  });
}
