import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { isSilent, type Member } from "./member.ts";

/** Each cluster is reconciled several times in this time. */
const SILENCE_MS = 15_000;

/**
 * The members on other nodes that should answer, if none there does. The pod network of the
 * operator's own node may then be what has failed.
 */
export function unreachedMembers(
  members: readonly Member[],
  operatorNode: string | undefined,
): Member[] {
  const remote = remoteMembers(members, operatorNode);
  if (!remote.every(isSilent)) return [];
  return remote.filter(
    (each) => (each.maybePrimary || each.maybeStandby) && each.nodeFailure === undefined,
  );
}

/** Finds out, from all clusters, that another replica of the operator may see more than this one. */
export class OperatorReach {
  readonly #node: string | undefined;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #lost = Promise.withResolvers<void>();
  /** Undefined: never, as with a NetworkPolicy, which would block the other replica too. */
  #reachedMs: number | undefined;

  constructor(node: string | undefined, clock: Pick<Clock, "monotonicMs">) {
    this.#node = node;
    this.#clock = clock;
  }

  /** Resolves once the operator no longer reaches any other node, although two of them work. */
  get lost(): Promise<void> {
    return this.#lost.promise;
  }

  observe(members: readonly Member[]): void {
    const nowMs = this.#clock.monotonicMs();
    if (!remoteMembers(members, this.#node).every(isSilent)) this.#reachedMs = nowMs;
    if (nowMs - (this.#reachedMs ?? nowMs) < SILENCE_MS) return;
    const working = unreachedMembers(members, this.#node).filter(({ nodeWorks }) => nodeWorks);
    // With one other node, the failure may be there, and so may the other replica.
    if (new Set(working.map(({ pod }) => pod.spec?.nodeName)).size > 1) this.#lost.resolve();
  }
}

function remoteMembers(members: readonly Member[], node: string | undefined): Member[] {
  return node === undefined ? [] : members.filter(({ pod }) => pod.spec?.nodeName !== node);
}
