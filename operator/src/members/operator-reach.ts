import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { isSilent, type Member } from "./member.ts";

/** Each cluster is reconciled several times in this time. */
const SILENCE_MS = 15_000;
/** The kubelet forgets a container's exits after this time. */
const STEADY_MS = 600_000;

/** The operator's own pod network works. */
export function reachesOtherNode(members: readonly Member[], node: string | undefined): boolean {
  return !remoteMembers(members, node).every(isSilent);
}

/**
 * The members on other nodes that should answer, if none there does. The pod network of the
 * operator's own node may then be what has failed.
 */
export function unreachedMembers(
  members: readonly Member[],
  operatorNode: string | undefined,
): Member[] {
  if (reachesOtherNode(members, operatorNode)) return [];
  return remoteMembers(members, operatorNode).filter(
    (each) => (each.maybePrimary || each.maybeStandby) && each.nodeFailure === undefined,
  );
}

/** Finds out, from all clusters, that another replica of the operator may see more than this one. */
export class OperatorReach {
  readonly #node: string | undefined;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #lost = Promise.withResolvers<void>();
  /** Undefined: never. */
  #reachedMs: number | undefined;
  /**
   * A replica that takes over during a failure stays until the network has worked for `STEADY_MS`.
   * So two replicas don't pass the work back and forth on a path that flaps.
   */
  #staysUntilMs = -Infinity;

  constructor(node: string | undefined, clock: Pick<Clock, "monotonicMs">) {
    this.#node = node;
    this.#clock = clock;
  }

  /** Resolves once the operator no longer reaches any other node, although one of them works. */
  get lost(): Promise<void> {
    return this.#lost.promise;
  }

  observe(members: readonly Member[]): void {
    const nowMs = this.#clock.monotonicMs();
    const unreached = unreachedMembers(members, this.#node);
    if (reachesOtherNode(members, this.#node)) this.#reachedMs = nowMs;
    if (nowMs - (this.#reachedMs ?? -Infinity) < SILENCE_MS || unreached.length === 0) return;
    if (this.#reachedMs === undefined || this.#reachedMs < this.#staysUntilMs) {
      this.#staysUntilMs = nowMs + STEADY_MS;
      return;
    }
    // Without a standby, no replica could replace the primary.
    if (!members.some(({ role, maybeStandby }) => role === "Standby" || maybeStandby)) return;
    // With one other node, the failure may be there. Only a replica on a third node can tell.
    if (unreached.some(({ nodeWorks }) => nodeWorks)) this.#lost.resolve();
  }
}

function remoteMembers(members: readonly Member[], node: string | undefined): Member[] {
  return node === undefined ? [] : members.filter(({ pod }) => pod.spec?.nodeName !== node);
}
