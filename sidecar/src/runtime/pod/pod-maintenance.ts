import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { OwnPod } from "./own-pod.ts";
import type { Gate } from "./gate.ts";
import type { Member } from "../../member/member.ts";
import type { MemberConfig } from "../../member/member-config.ts";
import type { Role } from "../../member/role-board.ts";
import type { PodWatch } from "./pod-watch.ts";
import {
  answerTrialPuts,
  obeyAnnotation,
  requestedPrimary,
  type TrialPutsDeps,
} from "./operator-requests.ts";

const BACKOFF = { minMs: 500, maxMs: 10_000 };
const ROLE_CHECK_MS = 200;
const BACK_OFF_CHECK_MS = 1000;

interface PodMaintenanceDeps extends TaskDeps, Pick<TrialPutsDeps, "served"> {
  readonly member: Member;
  readonly gate: Gate;
  /** A process has a database open. */
  readonly isDatabaseOpen: () => boolean;
  /** A master ran when this process started, so an earlier run had opened the gate. */
  readonly masterWasRunning: boolean;
  readonly pod: OwnPod;
  readonly watch: PodWatch;
  /** With `HoldStart` only a new pod can hold the master back after its term. */
  readonly gateType: MemberConfig["gate"];
}

/**
 * Deletes this pod, so that its controller creates a new one, if a restart of its containers
 * doesn't help. Also obeys the operator's annotations. Runs until `signal` aborts, never rejects.
 */
export async function maintainPod(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { gateType } = deps;
  const tasks = [
    untilDone(deps, "act on the changes of this pod", watchPod, signal),
    untilDone(deps, "try puts for the operator", answerTrialPuts, signal),
    untilDone(
      deps,
      "replace this pod after restarts of its sidecar and watchdog",
      replaceAfterRestarts,
      signal,
    ),
  ];
  if (gateType === "HoldProcess") {
    const name = "replace this pod, whose master's container is in CrashLoopBackOff";
    tasks.push(untilDone(deps, name, replaceAfterBackOff, signal));
  }
  if (gateType === "HoldStart") {
    tasks.push(
      untilDone(deps, "replace this pod after its term as primary", replaceAfterTerm, signal),
      untilDone(deps, "replace this pod after an earlier run", replaceAfterEarlierRun, signal),
    );
  }
  await Promise.all(tasks);
}

/** `wait` may take forever, so it counts as a success if it doesn't fail soon. */
function untilDone(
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

/** In these roles this member's term as primary begins, lasts or ends. */
const termRoles: ReadonlySet<Role> = new Set(["Primary", "Promoting", "Fencing"]);

/** After its term: the kubelet restarts the master's container now without asking the gate. */
async function replaceAfterTerm(
  { member, gate, pod, logger }: PodMaintenanceDeps,
  signal: AbortSignal,
): Promise<void> {
  for (let { state } = member.roles; ; state = await member.roles.after(state.version, signal)) {
    if (!gate.wasOpened || gate.isOpen || termRoles.has(state.role)) continue;
    logger.info(
      { role: state.role },
      "This member is no longer primary, replacing its pod to hold the master back again",
    );
    await pod.delete(signal);
    // Nothing is left to do until the kubelet ends this process.
    await member.roles.after(Infinity, signal);
  }
}

/**
 * An earlier run of this sidecar opened the gate, so the kubelet restarts the master's container
 * without asking, with a growing back-off. What the master wrote is shipped first if it is still
 * this member's to ship. Then a new pod is better, and another member can lead at once.
 */
async function replaceAfterEarlierRun(
  deps: PodMaintenanceDeps,
  signal: AbortSignal,
): Promise<void> {
  const { member, gate, masterWasRunning, pod, clock, logger } = deps;
  if (!masterWasRunning && (await pod.get(signal))?.masterStarted !== true) return;
  for (;;) {
    if (gate.isOpen || followsAnotherPrimary(member) || member.roles.state.role === "Halted") break;
    await clock.sleep(ROLE_CHECK_MS, signal);
  }
  logger.info({}, "The master's container was started in an earlier run, replacing its pod");
  await pod.delete(signal);
}

/**
 * With `HoldProcess`, each term ends with a restart of the master's container. After several short
 * ones the kubelet backs off for up to five minutes, and until then this member can't take over, or
 * leads again without a master.
 */
async function replaceAfterBackOff(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, pod, clock, logger } = deps;
  for (;;) {
    while (!isHeldUpByBackOff(deps)) await clock.sleep(BACK_OFF_CHECK_MS, signal);
    // With a local volume the new pod would find no node, while the back-off ends by itself.
    if (member.roles.state.role !== "Standby" || !(await pod.isOnCordonedNode(signal))) break;
    await clock.sleep(BACKOFF.maxMs, signal);
  }
  logger.info(
    {},
    "The master's container is in CrashLoopBackOff after its term as primary, replacing the pod",
  );
  await pod.delete(signal);
}

function isHeldUpByBackOff({ member, gate, watch, isDatabaseOpen }: PodMaintenanceDeps): boolean {
  if (!gate.wasOpened || watch.view?.backOff === undefined) return false;
  const { state, history } = member.roles;
  if (state.role === "Standby") return member.status.ineligibleReason === "MasterNotHeld";
  // If the master has never been healthy here, a new pod would not help either.
  const hasServed = history.some(({ role }) => role === "Primary");
  return state.role === "Promoting" && hasServed && !isDatabaseOpen();
}

/** Then this pod can go without an interruption. */
function followsAnotherPrimary(member: Member): boolean {
  const { primary } = member.status;
  return (
    member.roles.state.role === "Standby" &&
    primary !== undefined &&
    primary.member !== member.status.member
  );
}

/**
 * Sidecar and watchdog were both restarted. If both fail again the kubelet may back off from both,
 * and for longer than a lease no process could end the master. So the pod is replaced before it
 * leads, as soon as it follows another primary.
 */
async function replaceAfterRestarts(
  { member, pod, watch, clock, logger }: PodMaintenanceDeps,
  signal: AbortSignal,
): Promise<void> {
  for await (const { sidecarsRestarted } of watch.views(signal)) {
    if (!sidecarsRestarted) continue;
    while (!followsAnotherPrimary(member)) await clock.sleep(ROLE_CHECK_MS, signal);
    logger.warn(
      {},
      "Sidecar and watchdog of this pod were both restarted, replacing it before it becomes primary",
    );
    await pod.delete(signal);
    return;
  }
}

/** Obeys the switchover annotation, and replaces a primary's pod whose master is in back-off. */
async function watchPod(deps: PodMaintenanceDeps, signal: AbortSignal): Promise<void> {
  const { member, pod, logger, isDatabaseOpen, gateType, watch } = deps;
  let handled: string | undefined;
  for await (const view of watch.views(signal)) {
    const isPrimary = member.roles.state.role === "Primary";
    member.containerBackOff(view.backOff);
    if (view.backOff !== undefined && gateType !== "RoleAware" && isPrimary && !isDatabaseOpen()) {
      logger.warn(
        {},
        "The master's container is in CrashLoopBackOff, replacing its pod so that another member can lead",
      );
      await pod.delete(signal);
      return;
    }
    const to = requestedPrimary(view);
    // The next request may have the same value.
    if (to === undefined) handled = undefined;
    if (to === undefined || to === handled) continue;
    handled = to;
    if (to === "" || to === member.status.member) continue;
    const isDone = await obeyAnnotation(
      { ...deps, isPodReplaced: gateType === "HoldStart" },
      to,
      signal,
    );
    // The same request may come again after a refusal.
    if (!isDone) handled = undefined;
  }
}
