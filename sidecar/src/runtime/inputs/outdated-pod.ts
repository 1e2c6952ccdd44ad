// Keeps a revoked password from coming back with a failover. Unless `gate` is `HoldStart`, the
// containers of a standby have read their Secrets and ConfigMaps long before the member becomes
// primary. If one of those has changed since, the member replaces its pod instead of using it.

import { ROLE_LABEL } from "../../../../api/src/labels.ts";
import { OUTDATED_ANNOTATION, REFRESH_ANNOTATION } from "../../../../api/src/start-inputs.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Member } from "../../member/member.ts";
import type { RoleBoard } from "../../member/role-board.ts";
import { replacePod, type OwnPod, type PodView } from "../pod/own-pod.ts";
import type { PodWatch } from "../pod/pod-watch.ts";
import type { StartInputs } from "./start-inputs.ts";

const CHECK_MS = 1000;
/** How long a takeover waits for the kubelet to update the start inputs. */
const REFRESH_MS_MAX = 3000;
const REFRESH_CHECK_MS = 20;
/** For this long after an update, the same switchover needs no other one. */
const FRESH_MS = 3000;
/** How long an outdated standby waits for its turn in all, and for one other pod to restart. */
const TURN_MS_MAX = 120_000;
const RESTART_MS_MAX = 60_000;

export interface OutdatedPodDeps extends TaskDeps {
  /** This member's name. */
  readonly name: string;
  readonly member: Pick<Member, "holdsBacklog" | "isPrimaryMissing" | "hasFailedTerms">;
  readonly roles: Pick<RoleBoard, "state">;
  readonly inputs: Pick<StartInputs, "isEmpty" | "changed" | "deleted" | "isRefreshed">;
  readonly pod: Pick<OwnPod, "patch" | "delete" | "clusterPods" | "isOnCordonedNode">;
  readonly watch: Pick<PodWatch, "view">;
  /** Only with `gate: HoldProcess`. */
  readonly hold?: { killHeld(): void } | undefined;
  /** Tells this member's next pod that the inputs have changed. Must not throw. */
  readonly recordChange: () => void;
}

/** Finds out whether this pod's start inputs have changed, and then replaces it. */
export class OutdatedPod {
  readonly #deps: OutdatedPodDeps;
  /** The inputs for which this standby's pod must be replaced, and since when (monotonic). */
  #outdated: { readonly changed: readonly string[]; readonly sinceMs: number } | undefined;
  #isAnnotated = false;
  #refreshedMs = -Infinity;

  constructor(deps: OutdatedPodDeps) {
    this.#deps = deps;
  }

  /** Returns `InputsOutdated` while this standby is known to need a new pod. */
  get obstacle(): Error | undefined {
    if (this.#outdated === undefined) return undefined;
    const { changed, sinceMs } = this.#outdated;
    const isExpected = this.#deps.clock.monotonicMs() - sinceMs < TURN_MS_MAX;
    const message = `Its pod must be replaced, because ${changed.join(" and ")} has changed.`;
    return new MetaMasterError("InputsOutdated", message, { details: { isExpected } });
  }

  /**
   * Deletes this pod once its start inputs have changed, if its member is a standby or its master
   * fails to start. A primary keeps running, like the pod of any StatefulSet. Runs until then or
   * until `signal` aborts, and never rejects.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { inputs, roles, member, watch } = this.#deps;
    if (inputs.isEmpty) return;

    const work: Task["work"] = async () => {
      const { role } = roles.state;
      const isFailing = role === "Promoting" && watch.view?.backOff !== undefined;
      if (role !== "Standby" && !isFailing) return undefined;
      // Someone may be correcting a mistake in the inputs, and waiting for the service.
      if (isFailing || member.hasFailedTerms) await this.#refresh(signal);

      const changed = await this.#check(signal);
      const isDue = changed.length > 0 && (isFailing || (await this.#isItsTurn(signal)));
      if (changed.length === 0) await this.#annotate(false, signal);
      if (!isDue || roles.state.role !== role) return undefined;
      await this.#replace(changed, signal);
      return "Done";
    };
    const name = "replace this pod after a change of a Secret or ConfigMap";
    await runTask({ source: "Pod", name, work, pause: CHECK_MS }, this.#deps, signal);
  }

  /** Brings `obstacle` up to date, before this standby answers a switchover. Never rejects. */
  async update(signal: AbortSignal): Promise<void> {
    const { inputs, logger } = this.#deps;
    if (inputs.isEmpty) return;
    try {
      if (!this.#isFresh) await this.#refresh(signal);
      await this.#check(signal);
    } catch (error) {
      logger.debug({ err: error }, `Can't check this pod's start inputs: ${messageOf(error)}`);
    }
  }

  /**
   * Resolves if the master may start with the inputs that its container has. If they have changed,
   * it restarts that container if that is enough, or if a new pod might never start on this
   * cordoned node. Otherwise it deletes the pod, which stops the member, and rejects when `signal`
   * aborts.
   */
  async confirm(isSwitchover: boolean, signal: AbortSignal): Promise<void> {
    const { inputs, pod, watch, hold, logger } = this.#deps;
    if (inputs.isEmpty) return;
    if (!isSwitchover || !this.#isFresh) await this.#refresh(signal);
    const changed = this.#changed;
    if (changed.length === 0) return;

    if (hold !== undefined && watch.view?.isMasterAlone === true) {
      logger.info(
        { changed },
        "A Secret or ConfigMap has changed, restarting the master's container",
      );
      hold.killHeld();
    } else if (await pod.isOnCordonedNode(signal)) {
      logger.warn(
        { changed },
        "A Secret or ConfigMap has changed, but the node is cordoned. Containers that already run keep the old values until the pod is replaced",
      );
      hold?.killHeld();
    } else {
      await this.#replace(changed, signal);
      await untilAborted(Promise.withResolvers<never>().promise, signal);
    }
  }

  /** Returns the start inputs that have changed, or none while a new pod could not start. */
  get #changed(): string[] {
    const { inputs } = this.#deps;
    const changed = inputs.changed();
    return changed.length > 0 && inputs.deleted().length > 0 ? [] : changed;
  }

  get #isFresh(): boolean {
    return this.#deps.clock.monotonicMs() - this.#refreshedMs < FRESH_MS;
  }

  /** Updates `obstacle`, and returns the inputs for which this pod can and must be replaced. */
  async #check(signal: AbortSignal): Promise<readonly string[]> {
    const { pod, clock } = this.#deps;
    const changed = this.#changed;
    // With a local volume, the new pod could not be scheduled. That volume may have the only tail.
    const mayStay = changed.length === 0 || (await pod.isOnCordonedNode(signal));
    const sinceMs = this.#outdated?.sinceMs ?? clock.monotonicMs();
    this.#outdated = mayStay ? undefined : { changed, sinceMs };
    return this.#outdated?.changed ?? [];
  }

  /**
   * Returns whether this outdated standby may replace its pod now. While there is a primary, the
   * standbys go one at a time in the order of their names, so that one of them keeps following.
   */
  async #isItsTurn(signal: AbortSignal): Promise<boolean> {
    const { name, member, pod, clock } = this.#deps;
    const waitedMs = clock.monotonicMs() - (this.#outdated?.sinceMs ?? Infinity);
    if (member.isPrimaryMissing || waitedMs >= TURN_MS_MAX) return true;
    if (!this.#isAnnotated) {
      // Until the next round, the others have annotated their pods too.
      await this.#annotate(true, signal);
      return false;
    }

    const others = (await pod.clusterPods(signal)).filter((each) => each.name !== name);
    if (!others.some((each) => isPrimary(each) && !each.isTerminating)) return true;
    // A pod that has been stuck for long, for example on a dead node, is not worth waiting for.
    const isRestarting = (other: PodView): boolean =>
      (other.isTerminating || other.labels[ROLE_LABEL] === undefined || !other.masterReady) &&
      clock.wallMs() - (other.changedWallMs ?? 0) < RESTART_MS_MAX;
    const goesFirst = (other: PodView): boolean =>
      isRestarting(other) ||
      (OUTDATED_ANNOTATION in other.annotations && other.name < name && !other.isTerminating);
    return !others.some((each) => !isPrimary(each) && goesFirst(each));
  }

  async #annotate(isOutdated: boolean, signal: AbortSignal): Promise<void> {
    if (this.#isAnnotated === isOutdated) return;
    const annotations = { [OUTDATED_ANNOTATION]: isOutdated ? "true" : null };
    await this.#deps.pod.patch({ annotations }, signal);
    this.#isAnnotated = isOutdated;
  }

  /**
   * Makes the kubelet update the pod's volumes, and waits until the sidecar's copies show that it
   * has. By itself, the kubelet does that only about once per minute, so with any gate the master
   * could start with an old file. A failure is only logged, because the cluster would otherwise
   * have no primary.
   */
  async #refresh(signal: AbortSignal): Promise<void> {
    const { inputs, pod, clock, logger } = this.#deps;
    const value = new Date(clock.wallMs()).toISOString();
    const limit = {
      clock,
      ms: REFRESH_MS_MAX,
      signal,
      what: "the kubelet's update of the volumes",
    };
    try {
      await withDeadline(limit, async (inner) => {
        await pod.patch({ annotations: { [REFRESH_ANNOTATION]: value } }, inner);
        while (!inputs.isRefreshed(value)) await clock.sleep(REFRESH_CHECK_MS, inner);
      });
      this.#refreshedMs = clock.monotonicMs();
    } catch (error) {
      signal.throwIfAborted();
      logger.warn(
        { err: error },
        `The master may miss a change of its Secrets or ConfigMaps from the last minute: ${messageOf(error)}`,
      );
    }
  }

  async #replace(changed: readonly string[], signal: AbortSignal): Promise<void> {
    const message =
      "A Secret or ConfigMap has changed since this pod's containers read it, replacing the pod";
    this.#deps.recordChange();
    await replacePod(this.#deps, { message, fields: { changed } }, signal);
  }
}

function isPrimary({ labels }: PodView): boolean {
  return labels[ROLE_LABEL] === "primary";
}
