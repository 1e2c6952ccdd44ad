import { REFUSED_ANNOTATION, SWITCHOVER_ANNOTATION } from "../../../api/src/labels.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Writer } from "../kube/writer.ts";
import type { Member } from "../members/member.ts";
import { wait, type Action } from "./action.ts";

const RETRY_MS = 30_000;
/** How long the cached pod may still show the previous refusal. */
const STALE_MS = 1000;

export interface SwitchoverRequestsDeps {
  readonly writer: Pick<Writer, "patch">;
  readonly clock: Pick<Clock, "monotonicMs">;
}

export interface PacedAction {
  /** What to do now. */
  readonly action: Action;
  /** What the status shows. After a refusal, it shows that refusal until a request succeeds. */
  readonly shown: Action;
}

/**
 * Requests switchovers by an annotation on the primary's pod. The primary's sidecar makes the
 * switchover, or refuses it by another annotation. A refused request is repeated every 30 s.
 */
export class SwitchoverRequests {
  readonly #deps: SwitchoverRequestsDeps;
  #refusal: { readonly target: string; readonly reason: string; atMs: number } | undefined;
  #primaryUid: string | undefined;
  /** The target of the last request. While it is undefined, a refusal on the pod is an old one. */
  #requested: string | undefined;

  constructor(deps: SwitchoverRequestsDeps) {
    this.#deps = deps;
  }

  /**
   * Limits how often a refused switchover is requested. It remembers the refusal that it finds on
   * the primary's pod, and returns a `Wait` in place of the switchover for 30 s. Other actions pass
   * unchanged.
   */
  pace(action: Action, primary: Member | undefined): PacedAction {
    const unchanged = { action, shown: action };
    // Keep the refusal, because a switchover that waits, for example for a standby's lag, is still
    // the same one later.
    if (action.type === "Wait") return unchanged;

    const { uid, annotations } = primary?.pod.metadata ?? {};
    if (action.type !== "Switchover" || this.#primaryUid !== uid) {
      this.#refusal = undefined;
      this.#requested = undefined;
    }
    this.#primaryUid = uid;
    if (action.type !== "Switchover" || this.#requested === undefined) return unchanged;

    const refused = annotations?.[REFUSED_ANNOTATION];
    if (refused !== undefined) this.#recordRefusal(this.#requested, refused);
    if (this.#refusal === undefined) return unchanged;

    const { target, reason, atMs } = this.#refusal;
    const shown = wait(
      "ChangeBlocked",
      `The primary refuses to switch over to ${target}: ${reason.replace(/\.$/, "")}. The operator repeats the request every ${RETRY_MS / 1000} s.`,
    );
    const isDue = refused === undefined || this.#deps.clock.monotonicMs() - atMs >= RETRY_MS;
    return { action: isDue ? action : shown, shown };
  }

  /** Remembers a refusal with the current time, unless it is the one that is already known. */
  #recordRefusal(target: string, reason: string): void {
    const nowMs = this.#deps.clock.monotonicMs();
    const last = this.#refusal;
    const isSameReason = last?.reason === reason;
    const isSame = isSameReason && (last.target === target || nowMs - last.atMs < STALE_MS);
    if (!isSame) this.#refusal = { target, reason, atMs: nowMs };
  }

  /**
   * Asks the primary to switch over to `target`, by annotating its pod and clearing any refusal.
   * Returns false, and writes nothing, if the pod already has this request.
   */
  async request(target: string, { pod }: Member): Promise<boolean> {
    if (pod.metadata?.annotations?.[SWITCHOVER_ANNOTATION] === target) return false;
    await this.#deps.writer.patch(pod, {
      metadata: {
        uid: pod.metadata?.uid,
        annotations: { [SWITCHOVER_ANNOTATION]: target, [REFUSED_ANNOTATION]: null },
      },
    });
    this.#requested = target;
    if (this.#refusal !== undefined) this.#refusal.atMs = this.#deps.clock.monotonicMs();
    return true;
  }
}
