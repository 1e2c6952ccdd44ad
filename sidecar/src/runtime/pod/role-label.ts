import { CLUSTER_LABEL, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { runTask, type Round, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { Role, RoleBoard } from "../../member/role-board.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import type { PodWatch } from "./pod-watch.ts";

/** The pauses between retries of a failed change of labels. */
export const LABEL_BACKOFF = { minMs: 50, maxMs: 5000 };
const REMOVE_MS_MAX = 2000;
/** The watch may lag behind the last patch by this much. */
const WATCH_LAG_MS = 1000;
/** How often an unready primary also reads its pod, because a watch may die silently. */
const UNREADY_READ_MS = 2000;
/** The longest pause between patches while another client keeps setting another label. */
const CONFLICT_MS_MAX = 60_000;

/**
 * How long the pod outlasts its serving label. Until kube-proxy has caught up, it still sends new
 * connections here. While the pod exists they are refused at once. Afterwards nothing answers, and
 * Linux keeps trying the same address for over two minutes. The time is short because the next pod
 * may be needed as primary. If another member takes over, `ClientHandover` waits longer.
 */
const UNROUTING_MS = 3000;

/** The value of the role label in each role. Undefined means that the pod has no such label. */
const roleLabels: Readonly<Record<Role, "primary" | "standby" | undefined>> = {
  Primary: "primary",
  Standby: "standby",
  Promoting: "standby",
  Syncing: undefined,
  Fencing: undefined,
  Halted: undefined,
};

/** Labels by key. Null means that the label must be absent. */
type Labels = Readonly<Record<string, string | null>>;
const NO_LABELS: Labels = { [ROLE_LABEL]: null, [SERVING_LABEL]: null };

interface RoleLabelDeps extends TaskDeps {
  /** The name of the cluster. */
  readonly cluster: string;
  readonly roles: RoleBoard;
  /** Throws `NotPrimary` unless this member can prove right now that it is the only primary. */
  readonly checkLeads: () => void;
  /** Called when the pod has got the label by which the Service selects it. */
  readonly onServing: () => void;
  /** Has a state while the proxies take clients for the next primary, and says when that changes. */
  readonly clients?: { readonly state: string | undefined; readonly changed: Notify };
  readonly pod: Pick<OwnPod, "get" | "patch">;
  readonly watch: Pick<PodWatch, "changed" | "view">;
}

/**
 * Keeps this pod's role and serving labels in line with the member's role and the master's
 * readiness until `signal` aborts, then tries for up to 2 s to remove them. It also restores the
 * cluster's label, which stays. A patch that timed out may still take effect after the next one, so
 * the labels are set again whenever the watch shows wrong ones. It returns no sooner than 3 s after
 * the pod has lost the serving label. Never rejects.
 */
export async function keepRoleLabel(deps: RoleLabelDeps, signal: AbortSignal): Promise<void> {
  const { roles, watch, clock } = deps;
  const changed = new Notify();
  const unsubscribe = roles.onRole(() => changed.notify());
  const over = new AbortController();
  void forwardChanges(watch, changed, over.signal);
  if (deps.clients !== undefined) void forwardChanges(deps.clients, changed, over.signal);
  try {
    const { applied, servedUntilMs } = await reconcileLabels(deps, changed, signal);
    if (!labelsMatch(NO_LABELS, applied)) await removeLabels(deps);
    const sinceMs = Math.max(0, clock.monotonicMs() - servedUntilMs);
    if (sinceMs < UNROUTING_MS) await clock.sleep(UNROUTING_MS - sinceMs);
  } finally {
    over.abort(new Error("the label is no longer kept"));
    unsubscribe();
  }
}

/** Notifies `to` of each change of the first argument, until `signal` aborts. */
async function forwardChanges(
  { changed: from }: { readonly changed: Notify },
  to: Notify,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    await from.wait(signal).catch(() => undefined);
    to.notify();
  }
}

/**
 * Returns the role and serving labels that the pod should have. Only a ready primary is serving.
 *
 * While this member `isHandingOver`, the serving label is left as it is, because a Service without
 * endpoints refuses clients. The next primary removes it once its own pod has it.
 */
function labelsFor(role: Role, view: PodView | undefined, isHandingOver: boolean): Labels {
  const labels = { [ROLE_LABEL]: roleLabels[role] ?? null };
  if (isHandingOver) return labels;
  const isServing = role === "Primary" && view?.masterReady === true;
  return { ...labels, [SERVING_LABEL]: isServing ? "true" : null };
}

function hasLeftService(view: PodView | undefined): boolean {
  return labelsMatch({ [SERVING_LABEL]: null }, view?.labels);
}

/**
 * Returns whether `found` has each of `labels` with the same value, and lacks those that are null.
 * Ignores other labels. Returns false if `found` is undefined.
 */
function labelsMatch(labels: Labels, found: PodView["labels"] | undefined): boolean {
  if (found === undefined) return false;
  return Object.entries(labels).every(([key, value]) => (found[key] ?? null) === value);
}

/**
 * Patches this pod's labels whenever they don't match the member's role and the master's readiness,
 * or the cluster's label is wrong, until `signal` aborts. Backs off if another client keeps
 * changing them. Returns the labels that it set last, or undefined if it can't know what the pod
 * has. Also returns when it last removed the serving label, or Infinity if that is still set.
 */
async function reconcileLabels(
  deps: RoleLabelDeps,
  changed: Notify,
  signal: AbortSignal,
): Promise<{ readonly applied: Labels | undefined; readonly servedUntilMs: number }> {
  const { roles, pod, watch, clock } = deps;
  // The labels of our last patch. Undefined at first, because an earlier run may have left any.
  let applied: Labels | undefined;
  let appliedMs = -Infinity;
  let servedUntilMs = -Infinity;
  let since = changed.count;
  let conflictMs = WATCH_LAG_MS;
  // The pod as seen before the last patch. A newer view may predate the patch too, but not for
  // long.
  let before: PodView | undefined;
  // The result of a direct read, which is used instead of the watch until that reports a change.
  let read: { readonly view: PodView | undefined; readonly since: number } | undefined;

  const work = async ({ succeeded }: Round): Promise<void> => {
    since = changed.count;
    const { role } = roles.state;
    const { view } = read?.since === watch.changed.count ? read : watch;
    // Restore the cluster's label too. Without it, a primary would keep the Lease while neither the
    // Service nor the operator sees its pod.
    const isHandingOver = deps.clients?.state !== undefined;
    const wanted: Labels = {
      ...labelsFor(role, view, isHandingOver),
      [CLUSTER_LABEL]: deps.cluster,
    };
    if (isHandingOver && hasLeftService(view)) {
      servedUntilMs = Math.min(servedUntilMs, clock.monotonicMs());
    }
    const isApplied = labelsMatch(wanted, applied);
    const showsOtherLabels =
      view !== undefined && view !== before && !labelsMatch(wanted, view.labels);
    const sinceMs = clock.monotonicMs() - appliedMs;

    if (!isApplied || (showsOtherLabels && sinceMs >= conflictMs)) {
      const isConflict = isApplied && sinceMs < 2 * CONFLICT_MS_MAX;
      conflictMs = isConflict ? Math.min(CONFLICT_MS_MAX, 2 * conflictMs) : WATCH_LAG_MS;
      applied = undefined;
      before = view;
      await setLabels(deps, wanted, signal);
      // A serving label that was left alone may still be there.
      applied = { [SERVING_LABEL]: "left", ...wanted };
      appliedMs = clock.monotonicMs();
      const isServing = wanted[SERVING_LABEL] === "true";
      if (!isHandingOver) servedUntilMs = isServing ? Infinity : Math.min(servedUntilMs, appliedMs);
      if (isServing) deps.onServing();
    } else if (showsOtherLabels) {
      await sleepOrNotified(clock, conflictMs - sinceMs, { notify: changed, since }, signal);
    } else if (role === "Primary" && wanted[SERVING_LABEL] === null) {
      await sleepOrNotified(clock, UNREADY_READ_MS, { notify: changed, since }, signal);
      if (changed.count === since) {
        read = { since: watch.changed.count, view: await pod.get(signal) };
      }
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
  return { applied, servedUntilMs };
}

/**
 * Patches this pod's labels. For a primary's labels, it first reads the pod, checks that this
 * member still leads, and makes the patch conditional on the version read. The next primary changes
 * that version (`fenceOtherPods`), so a delayed patch fails.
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

/** Removes this pod's role and serving labels within two seconds. Only logs a failure. */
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
