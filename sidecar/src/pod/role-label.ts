import type { Clock } from "../base/clock.ts";
import { Backoff } from "../base/concurrency/backoff.ts";
import { withDeadline } from "../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../base/concurrency/notify.ts";
import { pause } from "../base/concurrency/scope.ts";
import { messageOf, messageWithHint, MetaMasterError } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Role, RoleBoard } from "../member/role-board.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import type { PodWatch } from "./pod-watch.ts";

export const ROLE_LABEL = "metamaster.io/role";
const failure = `Can't set this pod's label ${ROLE_LABEL}`;
const REMOVE_MS_MAX = 2000;
const BACKOFF = { minMs: 500, maxMs: 10_000 };
/** The watch may lag behind the last patch by this much. */
const WATCH_LAG_MS = 1000;
/** The longest pause between patches while another client keeps setting another label. */
const CONFLICT_MS_MAX = 60_000;

/** Services select pods by this label; undefined: no label. */
const labels: Readonly<Record<Role, "primary" | "standby" | undefined>> = {
  Primary: "primary",
  Standby: "standby",
  Promoting: "standby",
  Syncing: undefined,
  Fencing: undefined,
  Halted: undefined,
};

interface RoleLabelDeps {
  readonly roles: RoleBoard;
  readonly pod: Pick<OwnPod, "label">;
  readonly watch: Pick<PodWatch, "changed" | "view">;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Keeps this pod's role label in line with the member's role until `signal` aborts, then removes it
 * within 2 s. A patch that timed out may still take effect after the next one, so the label is set
 * again whenever the watch shows a wrong one. Never rejects.
 */
export async function keepRoleLabel(deps: RoleLabelDeps, signal: AbortSignal): Promise<void> {
  const { roles, watch } = deps;
  const changed = new Notify();
  const unsubscribe = roles.onRole(() => changed.notify());
  const over = new AbortController();
  void forwardChanges(watch, changed, over.signal);
  try {
    if ((await keepUntil(deps, changed, signal)) !== null) await removeLabel(deps);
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

/** Returns the last label that was set; undefined: unknown. */
async function keepUntil(
  { roles, pod, watch, clock, logger }: RoleLabelDeps,
  changed: Notify,
  signal: AbortSignal,
): Promise<string | null | undefined> {
  // Unknown: an earlier run may have left any label.
  let applied: string | null | undefined;
  let appliedMs = -Infinity;
  const backoff = new Backoff(BACKOFF);
  let conflictMs = WATCH_LAG_MS;
  // The state before the last patch: a later one may still predate the patch, but not for long.
  let before: PodView | undefined;
  while (!signal.aborted) {
    const since = changed.count;
    const { role } = roles.state;
    const wanted = labels[role] ?? null;
    const { view } = watch;
    const isOther =
      view !== undefined && view !== before && (view.labels[ROLE_LABEL] ?? null) !== wanted;
    const sinceMs = clock.monotonicMs() - appliedMs;
    try {
      if (wanted !== applied || (isOther && sinceMs >= conflictMs)) {
        const isConflict = wanted === applied && sinceMs < 2 * CONFLICT_MS_MAX;
        conflictMs = isConflict ? Math.min(CONFLICT_MS_MAX, 2 * conflictMs) : WATCH_LAG_MS;
        applied = undefined;
        before = view;
        await pod.label({ [ROLE_LABEL]: wanted }, signal);
        applied = wanted;
        appliedMs = clock.monotonicMs();
      } else if (isOther) {
        await sleepOrNotified(clock, conflictMs - sinceMs, { notify: changed, since }, signal);
      } else {
        await changed.wait(signal, since);
      }
      backoff.reset();
    } catch (error) {
      if (signal.aborted) break;
      logger.warn({ err: error, role }, `${failure}, retrying: ${messageWithHint(error)}`);
      await pause(clock, backoff.nextMs(), signal);
    }
  }
  return applied;
}

async function removeLabel({ pod, clock, logger }: RoleLabelDeps): Promise<void> {
  try {
    const timeoutError = (): Error =>
      new MetaMasterError(
        "KubeTimeout",
        `The Kubernetes API did not answer within ${REMOVE_MS_MAX} ms.`,
      );
    await withDeadline({ clock, ms: REMOVE_MS_MAX, timeoutError }, (signal) =>
      pod.label({ [ROLE_LABEL]: null }, signal),
    );
  } catch (error) {
    logger.warn({ err: error }, `Can't remove this pod's label ${ROLE_LABEL}: ${messageOf(error)}`);
  }
}
