import type { V1StatefulSet } from "@kubernetes/client-node";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { digestOf } from "../../base/digest.ts";
import { apiMessage } from "../../kube/api-errors.ts";
import type { Member } from "../../members/member.ts";
import { wait, type Action } from "../action.ts";
import { replacementObstacle, type ReplacementDeps } from "./replacement-obstacle.ts";

const RETRY_MS = 10_000;

type DeletePod = Extract<Action, { readonly type: "DeletePod" }>;

/** Returns the action, or a `Wait` in place of the deletion of a pod that can't come back. */
export type HoldBack = (action: Action) => Action;

/** Every deletion of a member's pod passes this check: no pod is deleted unless it can come back. */
export class ReplacementCheck {
  readonly #deps: ReplacementDeps & { readonly clock: Pick<Clock, "monotonicMs"> };
  /** Only obstacles are remembered. Each deletion needs a new check. */
  readonly #obstacles = new Map<string, { readonly text: string; readonly atMs: number }>();

  constructor(deps: ReplacementDeps & { readonly clock: Pick<Clock, "monotonicMs"> }) {
    this.#deps = deps;
  }

  /** Calls `choose` again after each obstacle that it finds, so that other steps can continue. */
  async allowedAction(
    members: readonly Member[],
    set: V1StatefulSet | undefined,
    choose: (holdBack: HoldBack) => Action,
  ): Promise<Action> {
    const { clock } = this.#deps;
    for (const [key, { atMs }] of this.#obstacles)
      if (clock.monotonicMs() - atMs >= RETRY_MS) this.#obstacles.delete(key);
    const memberOf = ({ pod }: DeletePod): Member | undefined =>
      members.find(({ name }) => name === pod);
    const keyOf = (action: DeletePod): string =>
      [memberOf(action)?.pod.metadata?.uid, action.withVolume, digestOf(set?.spec ?? {})].join();
    const holdBack: HoldBack = (action) => {
      if (action.type !== "DeletePod") return action;
      const obstacle = this.#obstacles.get(keyOf(action));
      return obstacle === undefined ? action : blocked(action, obstacle.text);
    };
    for (;;) {
      const action = holdBack(choose(holdBack));
      const member = action.type === "DeletePod" ? memberOf(action) : undefined;
      if (action.type !== "DeletePod" || member === undefined) return action;
      const text = await this.#obstacle(member, action.withVolume === true, members, set);
      if (text === undefined) return action;
      this.#obstacles.set(keyOf(action), { text, atMs: clock.monotonicMs() });
    }
  }

  async #obstacle(
    member: Member,
    withVolume: boolean,
    members: readonly Member[],
    set: V1StatefulSet | undefined,
  ): Promise<string | undefined> {
    if (set === undefined) return "its StatefulSet doesn't exist.";
    try {
      return await replacementObstacle({ member, withVolume, members, set }, this.#deps);
    } catch (error) {
      // A missing permission must not stop the status and the other steps.
      const message = apiMessage(error);
      if (message === undefined) throw error;
      return `the operator can't check whether it would come back: ${message}`;
    }
  }
}

function blocked({ pod }: DeletePod, obstacle: string): Action {
  return wait("ReplacementBlocked", `${pod} must be replaced, but stays, because ${obstacle}`);
}
