import { CLUSTER_LABEL, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { runTask, type Round, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { Role, RoleBoard } from "../../member/role-board.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import type { PodWatch } from "./pod-watch.ts";

export const LABEL_BACKOFF = { minMs: 50, maxMs: 5000 };
const REMOVE_MS_MAX = 2000;
/** The watch may lag behind the last patch by this much. */
const WATCH_LAG_MS = 1000;
/** The connection of a watch may die without a word, so an unready primary also reads its pod. */
const UNREADY_READ_MS = 2000;
/** The longest pause between patches while another client keeps setting another label. */
const CONFLICT_MS_MAX = 60_000;

/** Undefined: no label. */
const roleLabels: Readonly<Record<Role, "primary" | "standby" | undefined>> = {
  Primary: "primary",
  Standby: "standby",
  Promoting: "standby",
  Syncing: undefined,
  Fencing: undefined,
  Halted: undefined,
};

/** Null: no label. */
type Labels = Readonly<Record<string, string | null>>;
const NO_LABELS: Labels = { [ROLE_LABEL]: null, [SERVING_LABEL]: null };

interface RoleLabelDeps extends TaskDeps {
  /** The name of the cluster. */
  readonly cluster: string;
  readonly roles: RoleBoard;
  /** `Member.checkLeads` */
  readonly checkLeads: () => void;
  readonly pod: Pick<OwnPod, "get" | "patch">;
  readonly watch: Pick<PodWatch, "changed" | "view">;
}

/**
 * Keeps this pod's labels in line with the member's role and the master's readiness until `signal`
 * aborts, then removes them within 2 s. A patch that timed out may still take effect after the next
 * one, so the labels are set again whenever the watch shows wrong ones. Never rejects.
 */
export async function keepRoleLabel(deps: RoleLabelDeps, signal: AbortSignal): Promise<void> {
  const { roles, watch } = deps;
  const changed = new Notify();
  const unsubscribe = roles.onRole(() => changed.notify());
  const over = new AbortController();
  void forwardChanges(watch, changed, over.signal);
  try {
    if (!areEqual(NO_LABELS, await keepUntil(deps, changed, signal))) await removeLabels(deps);
  } finally {
    over.abort(new Error("the label is no longer kept"));
    unsubscribe();
  }
}

async function forwardChanges(
  { changed: from }: RoleLabelDeps["watch"],
  to: Notify,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    await from.wait(signal).catch(() => undefined);
    to.notify();
  }
}

function labelsFor(role: Role, view: PodView | undefined): Labels {
  const isServing = role === "Primary" && view?.masterReady === true;
  return { [ROLE_LABEL]: roleLabels[role] ?? null, [SERVING_LABEL]: isServing ? "true" : null };
}

function areEqual(labels: Labels, found: PodView["labels"] | undefined): boolean {
  if (found === undefined) return false;
  return Object.entries(labels).every(([key, value]) => (found[key] ?? null) === value);
}

/** Returns the last labels that were set; undefined: unknown. */
async function keepUntil(
  deps: RoleLabelDeps,
  changed: Notify,
  signal: AbortSignal,
): Promise<Labels | undefined> {
  const { roles, pod, watch, clock } = deps;
  // Unknown: an earlier run may have left any label.
  let applied: Labels | undefined;
  let appliedMs = -Infinity;
  let since = changed.count;
  let conflictMs = WATCH_LAG_MS;
  // The state before the last patch: a later one may still predate the patch, but not for long.
  let before: PodView | undefined;
  let read: { readonly view: PodView | undefined; readonly since: number } | undefined;
  const work = async ({ succeeded }: Round): Promise<void> => {
    since = changed.count;
    const { role } = roles.state;
    const { view } = read?.since === watch.changed.count ? read : watch;
    // Without the cluster's label, a primary would keep the Lease unseen by Service and operator.
    const wanted: Labels = { ...labelsFor(role, view), [CLUSTER_LABEL]: deps.cluster };
    const isApplied = areEqual(wanted, applied);
    const isOther = view !== undefined && view !== before && !areEqual(wanted, view.labels);
    const sinceMs = clock.monotonicMs() - appliedMs;
    if (!isApplied || (isOther && sinceMs >= conflictMs)) {
      const isConflict = isApplied && sinceMs < 2 * CONFLICT_MS_MAX;
      conflictMs = isConflict ? Math.min(CONFLICT_MS_MAX, 2 * conflictMs) : WATCH_LAG_MS;
      applied = undefined;
      before = view;
      await setLabels(deps, wanted, signal);
      applied = wanted;
      appliedMs = clock.monotonicMs();
    } else if (isOther) {
      await sleepOrNotified(clock, conflictMs - sinceMs, { notify: changed, since }, signal);
    } else if (role === "Primary" && wanted[SERVING_LABEL] === null) {
      await sleepOrNotified(clock, UNREADY_READ_MS, { notify: changed, since }, signal);
      if (changed.count === since)
        read = { since: watch.changed.count, view: await pod.get(signal) };
    } else {
      succeeded();
      await changed.wait(signal, since);
    }
  };
  const task: Task = {
    source: "Labels",
    name: "set this pod's labels",
    work,
    pause: async () => undefined,
    retry: LABEL_BACKOFF,
    sleep: (ms) => sleepOrNotified(clock, ms, { notify: changed, since }, signal),
    stalledMs: Infinity,
  };
  await runTask(task, deps, signal);
  return applied;
}

/**
 * A primary's labels are set only on a version of the pod that was read during the term. The
 * successor changes that version (`fenceOtherPods`), so a late patch fails.
 */
async function setLabels(
  { pod, checkLeads }: RoleLabelDeps,
  labels: Labels,
  signal: AbortSignal,
): Promise<void> {
  const isPrimary = labels[ROLE_LABEL] === "primary";
  const read = isPrimary ? await pod.get(signal) : undefined;
  if (isPrimary) checkLeads();
  await pod.patch({ labels, resourceVersion: read?.resourceVersion }, signal);
}

async function removeLabels({ pod, clock, logger }: RoleLabelDeps): Promise<void> {
  try {
    const timeoutError = (): Error =>
      new MetaMasterError(
        "KubeTimeout",
        `The Kubernetes API did not answer within ${REMOVE_MS_MAX} ms.`,
      );
    await withDeadline({ clock, ms: REMOVE_MS_MAX, timeoutError }, (signal) =>
      pod.patch({ labels: NO_LABELS }, signal),
    );
  } catch (error) {
    logger.warn({ err: error }, `Can't remove this pod's labels: ${messageOf(error)}`);
  }
}
