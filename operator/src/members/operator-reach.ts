import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { canTakeOver, isSilent, type Member } from "./member.ts";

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

/** Whether the primary's successor shows that the pod network leads to it from another node. */
export function hasRemoteSuccessor({ pod, report }: Member, members: readonly Member[]): boolean {
  const remote = remoteMembers(members, pod.spec?.nodeName);
  return remote.some(({ name }) => name === report?.successor?.member);
}

/**
 * The primary answers an operator on its own node, but no standby on another node can connect to
 * it. An observer on the same node doesn't use the way that clients take.
 */
export function isSeenOnlyLocally(
  primary: Member,
  members: readonly Member[],
  operatorNode: string | undefined,
): boolean {
  if (primary.pod.spec?.nodeName !== operatorNode || hasRemoteSuccessor(primary, members))
    return false;
  // If it has never had a successor, a NetworkPolicy may block only the members' port.
  if ((primary.report?.successor?.drops ?? 0) === 0) return false;
  const standbys = remoteMembers(members, operatorNode).filter(canTakeOver);
  const cantConnect = ({ report }: Member): boolean =>
    report?.successor?.problem?.reason === "PrimaryUnreachable" &&
    report.epoch === primary.report?.epoch;
  return standbys.length > 0 && standbys.every(cantConnect);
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
