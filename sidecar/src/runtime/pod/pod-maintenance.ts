import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { replacePod, type OwnPod } from "./own-pod.ts";
import type { Gate } from "./gate.ts";
import type { Member } from "../../member/member.ts";
import type { MemberConfig } from "../../member/member-config.ts";
import type { Role } from "../../member/role-board.ts";
import type { PodWatch } from "./pod-watch.ts";
import type { ProcessHold } from "./process-hold.ts";
import {
  answerTrialPuts,
  handleSwitchoverRequest,
  requestedPrimary,
  type TrialPutsDeps,
} from "./operator-requests.ts";

const BACKOFF = { minMs: 500, maxMs: 10_000 };
const ROLE_CHECK_MS = 200;
const BACK_OFF_CHECK_MS = 1000;
/** How long a standby waits for the kubelet to restart the master's container. */
const NOT_HELD_MS_MAX = 60_000;

interface PodMaintenanceDeps extends TaskDeps, Pick<TrialPutsDeps, "served"> {
  readonly member: Member;
  /** Stops the member gracefully, as SIGTERM does. */
  readonly stopMember: () => void;
  /** Returns whether clients can connect to all proxies. The preStop hook closes them. */
  readonly areProxiesOpen: () => boolean;
  readonly gate: Gate;
  /** Only with `gate: HoldProcess`. */
  readonly hold: Pick<ProcessHold, "hasHeld"> | undefined;
  /** Returns whether any process has a database open. */
  readonly isDatabaseOpen: () => boolean;
  /** A master ran when this process started, so an earlier run had opened the gate. */
  readonly masterWasRunning: boolean;
  readonly pod: OwnPod;
  readonly watch: PodWatch;
  /**
   * The setting `gate`. With `HoldStart`, only a new pod can hold back a former primary's master.
   */
  readonly gateType: MemberConfig["gate"];
}

/**
 * Runs the background tasks that look after this pod. They delete the pod whenever restarting its
 * containers would not help, so that its controller creates a new one. They also carry out the
 * switchovers and trial PUT requests that annotations ask for. Runs until `signal` aborts, and
 * never rejects.
 */
export async function maintainPod(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { gateType } = deps;
  const tasks = [
    retryUntilDone(deps, "act on the changes of this pod", watchPod, signal),
    retryUntilDone(deps, "hand over when this pod is deleted", handOverWhenDeleted, signal),
    retryUntilDone(deps, "send trial PUT requests for the operator", answerTrialPuts, signal),
    retryUntilDone(
      deps,
      "replace this pod after restarts of its sidecar and watchdog",
      replaceAfterRestarts,
      signal,
    ),
  ];
  if (gateType === "HoldProcess") {
    const name = "replace this pod, whose master's container doesn't restart";
    // The time outlasts a failed attempt, so that a retry doesn't wait for another minute.
    const notHeld = { sinceMs: deps.clock.monotonicMs() };
    const replace = (): Promise<void> => replaceIfNotRestarted(deps, notHeld, signal);
    tasks.push(retryUntilDone(deps, name, replace, signal));
  }
  if (gateType === "HoldStart") {
    tasks.push(
      retryUntilDone(deps, "replace this pod after its term as primary", replaceAfterTerm, signal),
      retryUntilDone(
        deps,
        "replace this pod after a restart of its sidecar",
        replaceAfterEarlierRun,
        signal,
      ),
    );
  }
  await Promise.all(tasks);
}

/**
 * Runs `wait`, and retries it with a backoff until it resolves or `signal` aborts. Reports its
 * failures as problems. Since `wait` may take forever, ten seconds without an error clear them.
 */
function retryUntilDone(
  deps: PodMaintenanceDeps,
  name: string,
  wait: (deps: PodMaintenanceDeps, signal: AbortSignal) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  const work: Task["work"] = async ({ succeeded }) => {
    const timer = deps.clock.after(BACKOFF.maxMs, succeeded);
    await wait(deps, signal).finally(() => timer.cancel());
    return "Done";
  };
  return runTask(
    { source: "Pod", name, work, pause: 0, retry: BACKOFF, stalledMs: Infinity },
    deps,
    signal,
  );
}

/** The roles in which a member is becoming primary, is primary, or is stepping down. */
const termRoles: ReadonlySet<Role> = new Set(["Primary", "Promoting", "Fencing"]);

/**
 * Stops a primary whose pod was deleted or evicted, as soon as it no longer serves. The kubelet
 * sends the sidecar SIGTERM only after all of the user's containers have exited, so another
 * container could delay the handover. Until the kubelet acts, the master keeps serving: it may be
 * running the user's preStop hook, or the kubelet may be down.
 */
async function handOverWhenDeleted(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, stopMember, watch, clock, logger } = deps;
  // A pod that is merely missing doesn't count, because `PodWatch` confirms that first.
  for await (const { isTerminating } of watch.views(signal)) {
    if (isTerminating) break;
  }

  for (;;) {
    const { role } = member.roles.state;
    if (role === "Promoting") break;
    if (role === "Primary" && !(deps.areProxiesOpen() && deps.isDatabaseOpen())) break;
    await clock.sleep(ROLE_CHECK_MS, signal);
  }
  logger.info({}, "This pod was deleted, handing over to another member");
  stopMember();
}

/**
 * Deletes this pod once its member has been primary and no longer is, and then waits until `signal`
 * aborts. With `gate: HoldStart`, the kubelet would otherwise restart the master's container
 * without asking the gate.
 */
async function replaceAfterTerm(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, gate } = deps;
  for (let { state } = member.roles; ; state = await member.roles.after(state.version, signal)) {
    if (!gate.wasOpened || gate.isOpen || termRoles.has(state.role)) continue;
    const message =
      "This member is no longer primary, replacing its pod to hold the master back again";
    await replacePod(deps, { message, fields: { role: state.role } }, signal);
    // Nothing is left to do until the kubelet stops this process.
    await member.roles.after(Infinity, signal);
  }
}

/**
 * Deletes this pod if the master's container was started before the sidecar restarted. With `gate:
 * HoldStart`, the kubelet then restarts that container without asking the gate, and with a growing
 * back-off. Replacing the pod lets another member lead at once.
 *
 * It first waits until this member leads again, follows another primary, or halts. That way, the
 * master's last writes are uploaded if this member may still upload them.
 */
async function replaceAfterEarlierRun(
  deps: PodMaintenanceDeps,
  signal: AbortSignal,
): Promise<void> {
  const { member, gate, masterWasRunning, pod, clock } = deps;
  if (!masterWasRunning && (await pod.get(signal))?.masterStarted !== true) return;

  for (;;) {
    if (gate.isOpen || followsAnotherPrimary(member) || member.roles.state.role === "Halted") break;
    await clock.sleep(ROLE_CHECK_MS, signal);
  }

  const message = "The master's container was started in an earlier run, replacing its pod";
  await replacePod(deps, { message }, signal);
}

/**
 * Waits until a CrashLoopBackOff keeps this former primary from running its master, or until
 * `MasterNotHeld` has lasted a minute, and then deletes the pod. A standby keeps its pod while its
 * node is cordoned.
 *
 * With `gate: HoldProcess`, the master's container restarts each time the member stops being
 * primary. After several restarts in a short time, the kubelet waits for up to five minutes. In
 * that time the member can't take over, or leads again without a master. Kubernetes 1.35.0 to
 * 1.35.3 may never restart the container (kubernetes/kubernetes#137146).
 */
async function replaceIfNotRestarted(
  deps: PodMaintenanceDeps,
  notHeld: { sinceMs: number },
  signal: AbortSignal,
): Promise<void> {
  const { member, pod, clock } = deps;
  for (;;) {
    await clock.sleep(BACK_OFF_CHECK_MS, signal);
    if (!awaitsRestart(deps)) notHeld.sinceMs = clock.monotonicMs();
    const isOverdue = clock.monotonicMs() - notHeld.sinceMs >= NOT_HELD_MS_MAX;
    if (!isOverdue && !isHeldUpByBackOff(deps)) continue;

    // If the node is cordoned, a new pod with a local volume could not be scheduled, whereas the
    // back-off ends by itself.
    if (member.roles.state.role !== "Standby" || !(await pod.isOnCordonedNode(signal))) break;
    await clock.sleep(BACKOFF.maxMs, signal);
  }

  const message = "The kubelet doesn't restart the master's container in time, replacing the pod";
  await replacePod(deps, { message }, signal);
}

/**
 * Returns whether this standby reports `MasterNotHeld`, and a new pod may cure that. A pod that has
 * never held a process has a slow init container or an entry point that can't be held, and so would
 * each new pod. After a restart, the sidecar can't know whether its pod has held one.
 */
function awaitsRestart({ member, hold, watch }: PodMaintenanceDeps): boolean {
  const mayHaveHeld = hold?.hasHeld === true || watch.view?.anySidecarRestarted === true;
  const isStandby = member.roles.state.role === "Standby";
  return mayHaveHeld && isStandby && member.status.ineligibleReason === "MasterNotHeld";
}

/**
 * Returns whether the master's container has run in this pod and is now in a CrashLoopBackOff that
 * keeps this member from taking over, or from finishing its promotion.
 */
function isHeldUpByBackOff({ member, gate, watch, isDatabaseOpen }: PodMaintenanceDeps): boolean {
  if (!gate.wasOpened || watch.view?.backOff === undefined) return false;
  const { state, history } = member.roles;
  if (state.role === "Standby") return member.status.ineligibleReason === "MasterNotHeld";
  // If the master has never been healthy here, a new pod would not help either.
  const hasServed = history.some(({ role }) => role === "Primary");
  return state.role === "Promoting" && hasServed && !isDatabaseOpen();
}

/**
 * Returns whether this member is a standby and another member is primary. Its pod can then be
 * deleted without downtime.
 */
function followsAnotherPrimary(member: Member): boolean {
  const { primary } = member.status;
  return (
    member.roles.state.role === "Standby" &&
    primary !== undefined &&
    primary.member !== member.status.member
  );
}

/**
 * Waits until the sidecar and the watchdog have both been restarted and this member follows another
 * primary, and then deletes the pod.
 *
 * If both failed again, the kubelet could delay both restarts for longer than a lease, and no
 * process could stop the master. So the pod is replaced before it becomes primary.
 */
async function replaceAfterRestarts(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, watch, clock } = deps;
  for await (const { sidecarsRestarted } of watch.views(signal)) {
    if (!sidecarsRestarted) continue;
    while (!followsAnotherPrimary(member)) await clock.sleep(ROLE_CHECK_MS, signal);
    const message =
      "Sidecar and watchdog of this pod were both restarted, replacing it before it becomes primary";
    await replacePod(deps, { message, level: "warn" }, signal);
    return;
  }
}

/**
 * Acts on each change of this pod: tells the member whether the master's container is in
 * CrashLoopBackOff, and carries out the switchover that an annotation requests, unless its target
 * is empty or this member. If a primary's master is down because of such a back-off, deletes the
 * pod and returns, except with `gate: RoleAware`.
 */
async function watchPod(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, isDatabaseOpen, gateType, watch } = deps;
  let handled: string | undefined;
  for await (const view of watch.views(signal)) {
    const isPrimary = member.roles.state.role === "Primary";
    member.setContainerBackOff(view.backOff);
    // The kubelet retries a pull only after growing pauses, and another member may have the image.
    if (gateType === "HoldStart" && view.pullFailure !== undefined && !view.masterStarted) {
      member.failTerm({ cause: "StartFailed", reason: view.pullFailure });
    }
    if (view.backOff !== undefined && gateType !== "RoleAware" && isPrimary && !isDatabaseOpen()) {
      const message =
        "The master's container is in CrashLoopBackOff, replacing its pod so that another member can lead";
      await replacePod(deps, { message, level: "warn" }, signal);
      return;
    }

    const to = requestedPrimary(view);
    // The next request may have the same value.
    if (to === undefined) handled = undefined;
    if (to === undefined || to === handled) continue;
    handled = to;
    if (to === "" || to === member.status.member) continue;
    const isDone = await handleSwitchoverRequest(
      { ...deps, isPodReplaced: gateType === "HoldStart" },
      to,
      signal,
    );
    // The same request may come again after a refusal.
    if (!isDone) handled = undefined;
  }
}
