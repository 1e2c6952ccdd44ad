import type { V1StatefulSet } from "@kubernetes/client-node";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { messageOf } from "../../../../sidecar/src/base/errors.ts";
import { digestOf } from "../../base/digest.ts";
import { apiMessage } from "../../kube/api-errors.ts";
import type { Member } from "../../members/member.ts";
import { wait, type Action } from "../action.ts";
import { replacementObstacle, type ReplacementDeps } from "./replacement-obstacle.ts";

const RETRY_MS = 10_000;
/** How long a reconciliation waits for a check. An admission webhook may hang for 30 s. */
const WAIT_MS = 2000;
/** How long the cache may take to show that a pod is being deleted. */
const STALE_MS = 5000;

type DeletePod = Extract<Action, { readonly type: "DeletePod" }>;
type Deps = ReplacementDeps & { readonly clock: Pick<Clock, "monotonicMs" | "sleep"> };

/** Returns the action, or a `Wait` in place of the deletion of a pod that can't come back. */
export type HoldBack = (action: Action) => Action;

interface Check {
  /** The `Wait` that replaces the deletion, or undefined if the pod can come back. */
  instead: Action | undefined;
  /** When the check finished, or Infinity while it runs. */
  endedMs: number;
}

/**
 * Holds back the deletion of a member's pod that could not come back. Every deletion of a member's
 * pod passes this check, except for the replacement of a stalled primary and the deletion of the
 * whole cluster.
 */
export class ReplacementCheck {
  readonly #deps: Deps;
  #checks = new Map<string, Check>();
  /** The pod whose deletion was allowed last. */
  #allowed:
    | { readonly name: string; readonly uid: string | undefined; readonly atMs: number }
    | undefined;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Returns the action that `choose` picks, but a pod deletion only after checking with the API
   * server that the pod would come back. A blocked deletion becomes a `Wait` for 10 s, and `choose`
   * is called again, so that other steps can continue. A canary's pod is checked against
   * `canarySet`.
   */
  async allowedAction(
    members: readonly Member[],
    set: V1StatefulSet | undefined,
    choose: (holdBack: HoldBack) => Action,
    canarySet = set,
  ): Promise<Action> {
    const setOf = ({ forCanary }: DeletePod): typeof set => (forCanary === true ? canarySet : set);
    const nowMs = this.#deps.clock.monotonicMs();
    const earlier = this.#checks;
    const checks = new Map([...earlier].filter(([, { endedMs }]) => nowMs - endedMs < RETRY_MS));
    this.#checks = checks;

    const memberOf = ({ pod }: DeletePod): Member | undefined =>
      members.find(({ name }) => name === pod);
    const keyOf = (action: DeletePod): string =>
      digestOf([
        memberOf(action)?.pod.metadata?.uid,
        action.pod,
        action.withVolume,
        setOf(action)?.spec,
      ]);
    const holdBack: HoldBack = (action) =>
      (action.type === "DeletePod" ? checks.get(keyOf(action))?.instead : undefined) ?? action;

    for (;;) {
      const action = holdBack(choose(holdBack));
      const member = action.type === "DeletePod" ? memberOf(action) : undefined;
      if (action.type !== "DeletePod" || member === undefined) return action;
      const key = keyOf(action);
      // A known check that didn't hold the action back has passed. Its result is used only once.
      if (checks.delete(key)) return this.#allowOneDeletion(action, member, members);

      const checking = waitBeforeDeletion(
        action,
        `Checking whether ${member.name} would come back.`,
      );
      const check: Check = { instead: earlier.get(key)?.instead ?? checking, endedMs: Infinity };
      checks.set(key, check);
      await this.#run(check, member, this.#obstacle(member, action, members, setOf(action)));
    }
  }

  /**
   * Returns the deletion and remembers it. Returns a `Wait` instead if another pod's deletion was
   * just allowed, and the cache doesn't show it yet. With a stale list of pods and new placement
   * ranks, a step could otherwise delete a second pod.
   */
  #allowOneDeletion(action: DeletePod, member: Member, members: readonly Member[]): Action {
    const atMs = this.#deps.clock.monotonicMs();
    const last = this.#allowed;
    const first = members.find(
      ({ name, pod }) => name === last?.name && pod.metadata?.uid === last.uid,
    );
    const isRecent = last !== undefined && atMs - last.atMs < STALE_MS;
    if (isRecent && first?.deleting === false && first !== member) {
      return waitBeforeDeletion(action, `Waiting for ${first.name} to be replaced.`);
    }
    this.#allowed = { name: member.name, uid: member.pod.metadata?.uid, atMs };
    return action;
  }

  /**
   * Stores the result of `obstacle` in `check`, and waits up to 2 s for that. A slower check
   * continues in the background, and a later reconciliation finds its result.
   */
  async #run(check: Check, { name }: Member, obstacle: Promise<string | undefined>): Promise<void> {
    const { clock } = this.#deps;
    const ended = new AbortController();
    const waited = clock.sleep(WAIT_MS, ended.signal).catch(() => undefined);
    const finish = async (): Promise<void> => {
      const text = await obstacle;
      const message = `${name} must be replaced, but stays, because ${text ?? ""}`;
      check.instead = text === undefined ? undefined : wait("ChangeBlocked", message);
      check.endedMs = clock.monotonicMs();
      ended.abort();
    };
    await Promise.race([finish(), waited]);
  }

  /**
   * Returns why the member's pod would not come back, or undefined if no reason is known. It never
   * rejects, because a failed check is returned as a reason too.
   */
  async #obstacle(
    member: Member,
    { withVolume = false }: DeletePod,
    members: readonly Member[],
    set: V1StatefulSet | undefined,
  ): Promise<string | undefined> {
    if (set === undefined) return "its StatefulSet doesn't exist.";
    try {
      return await replacementObstacle({ member, withVolume, members, set }, this.#deps);
    } catch (error) {
      const cause = apiMessage(error) ?? messageOf(error);
      return `the operator can't check whether it would come back: ${cause}`;
    }
  }
}

/** Builds the `Wait` that stands in for a pod deletion that is about to happen. */
function waitBeforeDeletion({ forCanary = false }: DeletePod, message: string): Action {
  return { type: "Wait", reason: "Updating", message, forCanary };
}
